//! DNS-1035 labels, which several parts of a definition have to be.

/// Why a name is no DNS-1035 label, which begins with a letter (`apimachinery/pkg/util/validation/validation.go`).
pub(crate) fn dns_1035_label(name: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    if name.len() > objects::validation::names::LABEL_MAX {
        wrong.push(format!("must be no more than {} bytes", objects::validation::names::LABEL_MAX));
    }
    let begins = name.starts_with(|letter: char| letter.is_ascii_lowercase());
    if !begins || !objects::validation::names::is_dns_label(name) {
        wrong.push(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
             character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation \
             is '[a-z]([-a-z0-9]*[a-z0-9])?')"
                .into(),
        );
    }
    wrong
}
