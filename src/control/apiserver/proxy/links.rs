//! Rewriting of links in proxied HTML pages and redirects, so that they lead through the proxy again.
//!
//! The rules are upstream's (`apimachinery/pkg/util/proxy/transport.go`). Unlike upstream, tags without a rewritten link
//! are copied byte for byte.

/// The attributes that contain URLs, by element.
const URL_ATTRIBUTES: [(&str, &[&str]); 15] = [
    ("a area base link", &["href"]),
    ("applet", &["codebase"]),
    ("audio embed script source", &["src"]),
    ("blockquote del ins q", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("form", &["action"]),
    ("frame iframe img", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("img", &["usemap"]),
    ("input", &["formaction", "src", "usemap"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("video", &["poster", "src"]),
];

/// Elements whose content is text, even where it looks like tags.
const RAW_TEXT: [&str; 9] =
    ["iframe", "noembed", "noframes", "noscript", "script", "style", "textarea", "title", "xmp"];

/// Most attributes of a tag; the page is copied from one that has more. Each takes 16 times its bytes in memory.
const ATTRIBUTES_MAX: usize = 4096;

/// Where links have to lead.
#[derive(Debug, Clone)]
pub struct Links {
    /// The path of the proxy, up to `/proxy`.
    pub prefix: String,
    /// The names of the proxied server, with their ports.
    pub servers: Vec<String>,
    /// The host that the client asked for.
    pub requested_host: Option<String>,
}

impl Links {
    /// A URL with the path of the proxy in front of its own; `None` for one that is relative, names another host or leads
    /// through the proxy already.
    pub fn rewrite_url(&self, url: &str) -> Option<String> {
        let (address, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
        let is_http = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
        let rest = address.split_once(':').filter(|(scheme, _)| is_http(scheme)).map_or(address, |(_, rest)| rest);
        let (host, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_at(rest.find('/')?),
            None => ("", rest),
        };
        let is_requested = self.requested_host.as_deref() == Some(host);
        if !path.starts_with('/') || !(host.is_empty() || is_requested || self.servers.iter().any(|own| own == host)) {
            return None;
        }
        let inner = path.strip_prefix(&self.prefix).filter(|inner| inner.is_empty() || inner.starts_with('/'));
        if inner.is_some() && (host.is_empty() || is_requested) {
            return None;
        }
        // The client cannot reach the server under its own name.
        let origin = if is_requested { &address[..address.len() - path.len()] } else { "" };
        Some(format!("{origin}{}{}{query}", self.prefix, clean(inner.unwrap_or(path))))
    }

    /// A page with its links rewritten; `None` if that would have more than `bytes_max` bytes.
    pub fn rewrite_page(&self, page: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(page.len());
        let (mut copied, mut next) = (0, 0);
        while let Some(start) = find(page, next, b"<") {
            next = match page.get(start + 1) {
                Some(b'!') if page[start..].starts_with(b"<!--") => find(page, start + 2, b"-->").unwrap_or(page.len()),
                Some(b'!' | b'?' | b'/') => find(page, start, b">").unwrap_or(page.len()),
                Some(letter) if letter.is_ascii_alphabetic() => {
                    let Some((tag, end)) = Tag::read(page, start) else { break };
                    if let Some(rewritten) = self.rewrite_tag(&tag) {
                        out.extend_from_slice(&page[copied..start]);
                        out.extend(rewritten);
                        copied = end;
                    }
                    tag.end_of_text(page, end)
                }
                _ => start + 1,
            };
            if out.len() > bytes_max {
                return None;
            }
        }
        out.extend_from_slice(&page[copied..]);
        Some(out).filter(|out| out.len() <= bytes_max)
    }

    /// The tag as upstream writes it: names in lower case, values in double quotes. `None` if no link in it changes.
    fn rewrite_tag(&self, tag: &Tag<'_>) -> Option<Vec<u8>> {
        let rows = URL_ATTRIBUTES.iter().filter(|(elements, _)| elements.split(' ').any(|element| tag.is(element)));
        let mut wanted: Vec<&str> = rows.flat_map(|(_, names)| names.iter().copied()).collect();
        if wanted.is_empty() {
            return None;
        }
        let (mut out, mut changed) = ([b"<", &tag.name.to_ascii_lowercase()[..]].concat(), false);
        for &(name, value) in &tag.attributes {
            // Browsers ignore an attribute that is repeated.
            let position = wanted.iter().position(|wanted| name.eq_ignore_ascii_case(wanted.as_bytes()));
            let url = position.map(|at| wanted.swap_remove(at)).and_then(|_| std::str::from_utf8(value).ok());
            let rewritten = url.and_then(|url| self.rewrite_url(url));
            changed |= rewritten.is_some();
            out.push(b' ');
            out.extend(name.to_ascii_lowercase());
            out.extend_from_slice(b"=\"");
            for &byte in rewritten.as_ref().map_or(value, String::as_bytes) {
                if byte == b'"' { out.extend_from_slice(b"&#34;") } else { out.push(byte) }
            }
            out.push(b'"');
        }
        out.extend_from_slice(if tag.self_closing { &b"/>"[..] } else { &b">"[..] });
        changed.then_some(out)
    }
}

/// An absolute path without empty segments, `.` and `..`. A trailing slash is kept.
fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{end}", segments.join("/"))
}

/// The first occurrence of `wanted` from a position on, in upper or lower case.
fn find(page: &[u8], from: usize, wanted: &[u8]) -> Option<usize> {
    page.get(from..)?.windows(wanted.len()).position(|window| window.eq_ignore_ascii_case(wanted)).map(|at| from + at)
}

/// A start tag.
struct Tag<'a> {
    name: &'a [u8],
    attributes: Vec<(&'a [u8], &'a [u8])>,
    self_closing: bool,
}

impl<'a> Tag<'a> {
    /// The tag whose `<` is at `start`, and the position after it; `None` if the page ends inside of it, or it has
    /// too many attributes.
    fn read(page: &'a [u8], start: usize) -> Option<(Self, usize)> {
        let until = |from: usize, ends: &dyn Fn(u8) -> bool| -> Option<usize> {
            page.get(from..)?.iter().position(|byte| ends(*byte)).map(|at| from + at)
        };
        let ends_name = |byte: u8| byte.is_ascii_whitespace() || matches!(byte, b'/' | b'>');
        let mut at = until(start, &ends_name)?;
        let mut tag = Self { name: &page[start + 1..at], attributes: Vec::new(), self_closing: false };
        loop {
            let begin = until(at, &|byte| !byte.is_ascii_whitespace() && byte != b'/')?;
            if page[begin] == b'>' {
                tag.self_closing = begin > at && page[begin - 1] == b'/';
                return Some((tag, begin + 1));
            }
            if tag.attributes.len() == ATTRIBUTES_MAX {
                return None;
            }
            at = until(begin + 1, &|byte| ends_name(byte) || byte == b'=')?;
            let (name, mut value) = (&page[begin..at], &page[at..at]);
            let equals = until(at, &|byte| !byte.is_ascii_whitespace())?;
            if page[equals] == b'=' {
                let first = until(equals + 1, &|byte| !byte.is_ascii_whitespace())?;
                if let quote @ (b'"' | b'\'') = page[first] {
                    let last = until(first + 1, &|byte| byte == quote)?;
                    (value, at) = (&page[first + 1..last], last + 1);
                } else {
                    at = until(first, &|byte| byte.is_ascii_whitespace() || byte == b'>')?;
                    value = &page[first..at];
                }
            }
            tag.attributes.push((name, value));
        }
    }

    fn is(&self, element: &str) -> bool {
        self.name.eq_ignore_ascii_case(element.as_bytes())
    }

    /// The position from which tags count again after this one, which ends at `end`.
    fn end_of_text(&self, page: &[u8], end: usize) -> usize {
        if self.is("plaintext") {
            page.len()
        } else if RAW_TEXT.iter().any(|element| self.is(element)) {
            find(page, end, &[b"</", self.name].concat()).unwrap_or(page.len())
        } else {
            end
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links() -> Links {
        Links {
            prefix: "/p".into(),
            servers: vec!["10.1.0.5:80".into()],
            requested_host: Some("localhost:8001".into()),
        }
    }

    #[test]
    fn urls_of_the_proxied_server_get_the_prefix() {
        for (url, expected) in [
            ("/", Some("/p/")),
            ("/login?next=%2F#a/../b", Some("/p/login?next=%2F#a/../b")),
            ("/page", Some("/p/page")),
            ("/a//b/./c/../d/", Some("/p/a/b/d/")),
            ("/../../secrets", Some("/p/secrets")),
            ("http://10.1.0.5:80/a/", Some("/p/a/")),
            ("//10.1.0.5:80/a", Some("/p/a")),
            ("http://10.1.0.5:80/p/a", Some("/p/a")),
            ("http://localhost:8001/a", Some("http://localhost:8001/p/a")),
            ("http://localhost:8001/p/a", None),
            ("/p/a", None),
            ("https://elsewhere/a", None),
            ("//elsewhere/a", None),
            ("http://10.1.0.5:81/a", None),
            ("http://10.1.0.5:80", None),
            ("mailto:a@b", None),
            ("login", None),
            ("../a", None),
            ("#/top", None),
            ("", None),
        ] {
            assert_eq!(links().rewrite_url(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn links_in_tags_are_rewritten() {
        for (page, expected) in [
            (r#"<a href="/rewriteme">test</a>"#, r#"<a href="/p/rewriteme">test</a>"#),
            ("<A class=x HREF = '/a?b&amp;c' title='\"'>", r#"<a class="x" href="/p/a?b&amp;c" title="&#34;">"#),
            ("<img src=/a/ alt=\">\" ismap usemap=/m />", r#"<img src="/p/a/" alt=">" ismap="" usemap="/p/m"/>"#),
            ("1 < 2 <form action=/f>", r#"1 < 2 <form action="/p/f">"#),
            (
                "<script src=/s>'<a href=/a>'</SCRIPT><link href=/l>",
                r#"<script src="/p/s">'<a href=/a>'</SCRIPT><link href="/p/l">"#,
            ),
            ("<!DOCTYPE html><!--><a href=/a>", r#"<!DOCTYPE html><!--><a href="/p/a">"#),
        ] {
            let rewritten = links().rewrite_page(page.as_bytes(), 1000).unwrap();
            assert_eq!(String::from_utf8_lossy(&rewritten), expected);
        }
    }

    #[test]
    fn relative_links_comments_and_incomplete_tags_are_left_unchanged() {
        for page in [
            &b"<A HREF='relative' src=/a><div href=/a><p>href=\"/a\""[..],
            b"<!-- <a href=/a> --><textarea><a href=/a></textarea><plaintext><a href=/a>",
            b"caf\xe9 <a href=\"/\xe9\">",
        ] {
            assert_eq!(links().rewrite_page(page, 1000).unwrap(), page);
        }
        let tag = b"<a x = 'y' href=\"/a\" />";
        for end in 0..tag.len() {
            assert_eq!(links().rewrite_page(&tag[..end], 1000).unwrap(), &tag[..end]);
        }
        assert_eq!(links().rewrite_page(tag, tag.len() - 10), None);
        let crowded = format!("<a href=/a{}>", " b".repeat(ATTRIBUTES_MAX));
        assert!(links().rewrite_page(crowded.as_bytes(), usize::MAX).unwrap() == crowded.as_bytes());
    }
}
