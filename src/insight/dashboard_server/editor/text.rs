//! Reads and writes the editor's YAML, with the parser of the API server.

use dashboard::editor::{self, TEXT_BYTES_MAX};
use explain::diff;
use serde::Serialize;
use serde_json::Value;

use super::refusal::Refusal;

/// The most objects of one text.
const OBJECTS_MAX: usize = 100;
/// The most values of one text, with its aliases replaced. A value can take hundreds of bytes of a master's memory, and
/// a review makes several copies.
const VALUES_MAX: usize = 50_000;
/// Characters that look like indentation, but are none for YAML.
const FALSE_INDENTATION: [(char, &str); 2] = [('\t', "a tab"), ('\u{a0}', "a no-break space")];

/// One object of a text.
pub struct Document {
    /// The line at which it begins.
    pub line: usize,
    pub object: Value,
}

/// The content of the editor.
#[derive(Serialize)]
pub struct Draft {
    text: String,
    /// The object that changes of the text are relative to, as JSON.
    base: String,
}

impl Draft {
    /// Both objects are in their editable form.
    ///
    /// # Errors
    /// If the object is too large for the editor.
    pub fn new(object: &Value, base: &Value) -> Result<Self, Refusal> {
        check_values("The object", vec![base])?;
        let draft = Self { text: print(&editor::masked(object, base)), base: base.to_string() };
        check_size("The object", draft.text.len().max(draft.base.len()))?;
        Ok(draft)
    }
}

/// # Errors
/// If `subject` is too large for the editor.
pub fn check_size(subject: &str, bytes: usize) -> Result<(), Refusal> {
    if bytes <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let size = bytes.div_ceil(1024);
    let limit = TEXT_BYTES_MAX / 1024;
    Err(Refusal::invalid(format!("{subject} has {size} KiB, and the editor takes at most {limit} KiB. Use kubectl.")))
}

/// # Errors
/// If `subject` has too many values for the editor, at any depth.
pub fn check_values(subject: &str, mut unvisited: Vec<&Value>) -> Result<(), Refusal> {
    let mut count = 0;
    while let Some(value) = unvisited.pop() {
        count += 1;
        if count > VALUES_MAX {
            return Err(Refusal::invalid(format!(
                "{subject} has more than the {VALUES_MAX} values that the editor takes. Use kubectl."
            )));
        }
        match value {
            Value::Array(items) => unvisited.extend(items),
            Value::Object(fields) => unvisited.extend(fields.values()),
            _ => {}
        }
    }
    Ok(())
}

/// YAML, or JSON if the YAML would come back as another object. Browsers turn carriage returns into line feeds.
fn print(object: &Value) -> String {
    let yaml = diff::yaml(object);
    match objects::yaml::strict_documents(&yaml).as_deref() {
        Ok([(_, parsed)]) if parsed == object && !yaml.contains('\r') => yaml,
        _ => format!("{object:#}\n"),
    }
}

/// The objects of a text, with the items of lists in place of the lists.
///
/// # Errors
/// The line and the reason, if the text is too large, is no YAML, or has anything but Kubernetes objects.
pub fn parse(text: &str) -> Result<Vec<Document>, Refusal> {
    check_size("The text", text.len())?;
    let parsed = objects::yaml::strict_documents(text).map_err(|fault| {
        let line = fault.strip_prefix("line ").and_then(|rest| rest.split_once(':')?.0.parse().ok());
        Refusal::Invalid { summary: format!("Invalid YAML: {fault}"), details: indentation_hint(text, line), line }
    })?;
    check_values("The text", parsed.iter().map(|(_, object)| object).collect())?;
    let mut documents = Vec::new();
    for (line, mut object) in parsed {
        let is_list = object["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match object.get_mut("items") {
            Some(Value::Array(items)) if is_list => {
                documents.extend(items.drain(..).map(|object| Document { line, object }));
            }
            _ => documents.push(Document { line, object }),
        }
    }
    for Document { line, object } in &documents {
        if let Some(field) = missing_field(object) {
            let summary = format!("The object at line {line}: {field} is missing or not a string");
            return Err(Refusal::Invalid { summary, details: indentation_hint(text, Some(*line)), line: Some(*line) });
        }
    }
    match documents.len() {
        0 => Err(Refusal::invalid("The text has no object.")),
        1..=OBJECTS_MAX => Ok(documents),
        count => Err(Refusal::invalid(format!(
            "The text has {count} objects, and the editor takes at most {OBJECTS_MAX}. Create them in parts."
        ))),
    }
}

/// The first field that every object needs and this one lacks.
fn missing_field(object: &Value) -> Option<&'static str> {
    let has = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).is_some_and(|text| !text.is_empty());
    if !has("/apiVersion") {
        Some("apiVersion")
    } else if !has("/kind") {
        Some("kind")
    } else if !has("/metadata/name") && !has("/metadata/generateName") {
        Some("metadata.name")
    } else {
        None
    }
}

/// Names the line with false indentation that is nearest to a fault, if there is one.
fn indentation_hint(text: &str, fault_line: Option<usize>) -> Vec<String> {
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let first = line.trim_start_matches(' ').chars().next();
        if let Some((_, name)) = FALSE_INDENTATION.iter().find(|(character, _)| Some(*character) == first) {
            found.push((index + 1, name));
        }
    }
    let nearest = found.into_iter().min_by_key(|(line, _)| line.abs_diff(fault_line.unwrap_or(0)));
    Vec::from_iter(nearest.map(|(line, name)| format!("Line {line} is indented with {name}. YAML needs plain spaces.")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n";

    fn lines(text: &str) -> Vec<usize> {
        parse(text).ok().unwrap().iter().map(|document| document.line).collect()
    }

    #[test]
    fn pasted_yaml_is_read_with_the_lines_of_its_objects() {
        assert_eq!(lines(&format!("\u{feff}{}", MAP.replace('\n', "\r\n"))), [1]);
        assert_eq!(lines(&format!("---\n# Nothing\n---\n{MAP}---\n---\n{MAP}...\n")), [4, 10]);
        let item = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "a-"}});
        assert_eq!(lines(&json!({"apiVersion": "v1", "kind": "List", "items": [item, item]}).to_string()), [1, 1]);
        let documents = parse(&format!("{MAP}data:\r\n  make: |\r\n    all:\r\n    \ttrue\r\n")).ok().unwrap();
        assert_eq!(documents[0].object["data"]["make"], "all:\n\ttrue\n");
    }

    #[test]
    fn faulty_text_is_refused_with_its_line() {
        for (text, words, wanted_line) in [
            (format!("{MAP}  labels:\n\ta: b\n"), "Line 6 is indented with a tab", Some(6)),
            (MAP.replace("  name", "\u{a0}\u{a0}name"), "Line 4 is indented with a no-break space", Some(1)),
            (format!("{MAP}  name: b\n"), "line 5: key \"name\" already set", Some(5)),
            (format!("{MAP}---\nkind: Pod\n"), "apiVersion is missing", Some(6)),
            ("just words".to_owned(), "apiVersion is missing", Some(1)),
            ("# Nothing\n".to_owned(), "no object", None),
            (format!("{MAP}---\n").repeat(OBJECTS_MAX + 1), "101 objects", None),
            (format!("{MAP}a: &a [{}]\nb: [{}]\n", "0,".repeat(250), "*a, ".repeat(250)), "50000 values", None),
            (
                format!("{MAP}a: &a [{}]\nb: [{}]\n", "0,".repeat(500), "*a, ".repeat(500)),
                "262144 bytes",
                Some(MAP.lines().count() + 2),
            ),
            ("#".repeat(TEXT_BYTES_MAX + 1), "513 KiB, and the editor takes at most 512 KiB", None),
        ] {
            let Err(Refusal::Invalid { summary, details, line }) = parse(&text) else { panic!("{words}") };
            let message = format!("{summary} {details:?}");
            assert!(message.contains(words), "{message}");
            assert_eq!(line, wanted_line, "{message}");
        }
    }

    #[test]
    fn printed_object_is_read_back_unchanged() {
        let texts = ["yes", "0644", "1e3", "null", "a\r\nb\r\n", " a\n\tb \n\n", "\u{85}\u{2028}", &"a b  ".repeat(50)];
        for value in texts.map(Value::from).into_iter().chain([json!(3.0), json!(u64::MAX), json!({"<<": {}})]) {
            let object =
                json!({"apiVersion": "v1", "kind": "A", "metadata": {"name": "a"}, "spec": [{"value": value}]});
            let text = print(&object).replace('\r', "");
            assert_eq!(parse(&text).ok().unwrap()[0].object, object, "{text}");
        }
        assert_eq!(print(&json!({"kind": "A"})), "kind: A\n");
    }
}
