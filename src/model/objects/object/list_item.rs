//! Items of lists and watches that are parts of a stored object, copied without parsing it.

use bytes::{BufMut, BytesMut};

use super::{Object, REVISION_BYTES, write_revision};

const API_VERSION: &[u8] = b"\"apiVersion\":";
const KIND: &[u8] = b"\"kind\":";
const METADATA: &[u8] = b"\"metadata\":{";

impl Object {
    /// As [`Self::write_json`], without `apiVersion` and `kind`: an item of a list of a built-in kind.
    pub fn write_list_item(&self, revision: u64, out: &mut BytesMut) {
        let bytes = self.bytes();
        // Keys are sorted, so both are among the members before the metadata. Each of those ends with a comma.
        let (head, tail) = bytes.split_at(self.splice as usize);
        let Some(members) = head.strip_prefix(b"{").and_then(|head| head.strip_suffix(METADATA)) else {
            return self.write_json(revision, out);
        };
        // Usually they are the first and the last, so that what is between them, such as `data`, need not be scanned.
        let (mut members, mut unwanted) = strip_trailing_kind(members).map_or((members, 2), |rest| (rest, 1));
        out.reserve(bytes.len() + REVISION_BYTES);
        out.put_u8(b'{');
        while unwanted > 0 && !members.is_empty() {
            let (member, rest) = members.split_at(member_length(members));
            if member.starts_with(API_VERSION) || member.starts_with(KIND) {
                unwanted -= 1;
            } else {
                out.put_slice(member);
            }
            members = rest;
        }
        out.put_slice(members);
        out.put_slice(METADATA);
        write_revision(revision, out);
        out.put_slice(tail);
    }

    /// Appends the object, which must not be sealed, as a PartialObjectMetadata of this version of `meta.k8s.io`.
    pub fn write_partial(&self, version: &str, revision: u64, out: &mut BytesMut) {
        const GROUP: &[u8] = b"{\"apiVersion\":\"meta.k8s.io/";
        const REST_OF_HEAD: &[u8] = b"\",\"kind\":\"PartialObjectMetadata\",\"metadata\":{";
        let bytes = self.bytes();
        let start = self.splice as usize - 1;
        // Without the comma after the metadata, or the brace that closes the object.
        let length = member_length(&bytes[start..]) - 1;
        out.reserve(GROUP.len() + version.len() + REST_OF_HEAD.len() + REVISION_BYTES + length);
        out.put_slice(GROUP);
        out.put_slice(version.as_bytes());
        out.put_slice(REST_OF_HEAD);
        write_revision(revision, out);
        out.put_slice(&bytes[start + 1..start + length]);
        out.put_u8(b'}');
    }
}

fn strip_trailing_kind(members: &[u8]) -> Option<&[u8]> {
    let start = members.strip_suffix(b"\",")?.iter().rposition(|byte| *byte == b',')? + 1;
    members[start..].starts_with(KIND).then(|| &members[..start])
}

/// The length of the first member, with its comma.
fn member_length(members: &[u8]) -> usize {
    let (mut depth, mut in_string, mut is_escaped) = (0, false, false);
    for (at, byte) in members.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b',' if depth == 0 => return at + 1,
            _ => {}
        }
    }
    members.len()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_the_top_level_type_is_omitted() {
        let kind = crate::kind::by_kind("v1", "Event").unwrap();
        let nested = json!({"a": "}", "apiVersion": "v1", "kind": "Event"});
        for field in ["action", "data", "message", "related"] {
            for content in
                [json!(1), json!("a,"), json!("\\"), json!("\",\"kind\":\"Event"), json!([nested, 1]), nested.clone()]
            {
                let item = json!({field: content, "metadata": {"name": "a", "uid": "u", "resourceVersion": "7"}});
                let mut whole = item.clone();
                whole["apiVersion"] = json!("v1");
                whole["kind"] = json!("Event");
                let mut out = BytesMut::new();
                Object::new(kind, &whole).unwrap().write_list_item(7, &mut out);
                assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), item);
            }
        }
    }
}
