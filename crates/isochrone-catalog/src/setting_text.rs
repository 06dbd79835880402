//! Booleans and lists of names, as both settings and descriptors hold them.

use isochrone_types::strings::unicode;

/// `on`, `true`, `yes`, `1` and their prefixes, as PostgreSQL reads booleans in settings.
pub fn parse_bool(value: &str) -> Option<bool> {
    let v = value.to_ascii_lowercase();
    let is = |word: &str, min: usize| v.len() >= min && word.starts_with(&v);
    match v.as_str() {
        "1" => Some(true),
        "0" => Some(false),
        "on" => Some(true),
        _ if is("true", 1) || is("yes", 1) => Some(true),
        _ if is("false", 1) || is("no", 1) || is("off", 2) => Some(false),
        _ => None,
    }
}

/// Splits `"$user", public` into names.
pub fn split_path(path: &str) -> Vec<String> {
    let mut schemas = vec![(String::new(), false)];
    let (mut quoted, mut chars) = (false, path.chars().peekable());
    while let Some(c) = chars.next() {
        let (schema, was_quoted) = schemas.last_mut().expect("there is always one");
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => schema.extend(chars.next()),
            '"' => (quoted, *was_quoted) = (!quoted, true),
            ',' if !quoted => schemas.push((String::new(), false)),
            c if quoted => schema.push(c),
            c if unicode::is_whitespace(c) => {}
            c => schema.extend(unicode::full_lower(c)),
        }
    }
    schemas.into_iter().filter(|(s, quoted)| *quoted || !s.is_empty()).map(|(s, _)| s).collect()
}
