//! Text files as people save them.

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. The text has no byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let wide = |unit: fn([u8; 2]) -> u16| {
        let units = bytes[2..].chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
        char::decode_utf16(units).collect::<Result<String, _>>().map_err(|_| "it is not valid UTF-16".to_owned())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let lines = bytes[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
            format!("line {lines} is not valid UTF-8")
        })?,
    };
    if text.contains('\0') {
        return Err("it is binary, or UTF-16 without a byte order mark".to_owned());
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
