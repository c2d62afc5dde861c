//! The names in a workload's commands, variables and scripts.

/// Bounds the memory for one workload, whose ConfigMaps can be large.
const WORDS_MAX: usize = 20_000;

/// Words in their order. The use of a variable keeps its `$`.
#[derive(Clone, Default)]
pub(crate) struct Words(Vec<String>);

impl Words {
    pub fn add(&mut self, text: &str) {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-._$".contains(letter));
        let room = WORDS_MAX - self.0.len();
        self.0.extend(words.filter(|word| !word.is_empty()).take(room).map(str::to_owned));
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Whether they spell out which objects of a kind, such as `secret`, the workload is for: after `--secret-name`,
    /// `SECRET_NAME` or `create secret TYPE`. Not if any name is computed.
    pub fn specify(&self, kind: &str) -> bool {
        let (flag, mut names) = (format!("{kind}name"), Vec::new());
        for (index, word) in self.0.iter().enumerate() {
            if !word.starts_with('$') && word.replace(['-', '_'], "").to_lowercase().ends_with(&flag) {
                names.extend(self.0.get(index + 1));
            } else if word == "create" && self.0.get(index + 1).is_some_and(|next| next == kind) {
                names.extend(self.0.get(index + if kind == "secret" { 3 } else { 2 }));
            }
        }
        !names.is_empty() && names.iter().all(|name| !name.contains('$') && !name.starts_with('-'))
    }
}

/// Whether `part` is `name`, or stands in it between dashes or dots.
pub(crate) fn is_part_of(part: &str, name: &str) -> bool {
    let delimited = |text: &str| format!("-{}-", text.replace('.', "-"));
    delimited(name).contains(&delimited(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_names_specify_the_secrets_of_a_workload() {
        for (text, is_specified) in [
            ("create --secret-name=admission", true),
            ("TLS_SECRET_NAME=tls", true),
            ("kubectl create secret generic db --from-literal=a=b", true),
            ("kubectl create secret generic db; kubectl create secret tls db-$user", false),
            ("--secret-name=$(NAME)", false),
            ("certgen --secrets-format=compact", false),
            ("kubectl create configmap settings", false),
        ] {
            let mut words = Words::default();
            words.add(text);
            assert_eq!(words.specify("secret"), is_specified, "{text}");
        }
    }

    #[test]
    fn parts_of_a_name_end_at_dashes_and_dots() {
        let found = ["db", "db-app", "admin.db.credentials", "dbs", "mongodb-app"].map(|name| is_part_of("db", name));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
