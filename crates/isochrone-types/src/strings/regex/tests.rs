use super::*;

/// The groups of every match, as `regexp_matches(.., 'g')` shows them; `!` before an error's code.
fn all(pattern: &str, text: &str) -> String {
    let interrupt = Interrupt::default();
    let regex = match Regex::new(pattern, Options::default(), &Interrupt::default()) {
        Ok(r) => r,
        Err(e) => return format!("!{}", e.sqlstate.code()),
    };
    let mut out = Vec::new();
    let mut from = Some(0);
    while let Some(at) = from {
        let Some(groups) = regex.find(text, at, &interrupt).expect("no interrupt") else { break };
        let (start, end) = groups[0].expect("a whole match");
        let shown =
            groups[usize::from(groups.len() > 1)..].iter().map(|g| g.map_or("-", |(a, b)| &text[a..b]));
        out.push(shown.collect::<Vec<_>>().join(","));
        from = if start < end { Some(end) } else { text[end..].chars().next().map(|c| end + c.len_utf8()) };
    }
    assert_eq!(
        regex.is_match(text, &interrupt).expect("no interrupt"),
        !out.is_empty(),
        "{pattern} on {text}"
    );
    out.join(";")
}

/// Every line is an expression, a text, and what PostgreSQL 15 answers.
#[test]
fn matches_are_postgresqls() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for line in include_str!("tests_pg15.txt").lines().filter(|l| !l.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let [pattern, text, want] = fields[..] else { panic!("three fields: {line}") };
        let got = all(&pattern.replace("\\\\n", "\n"), &text.replace("\\n", "\n")).replace('\n', "\\n");
        count += 1;
        if got != want {
            wrong.push(format!("{pattern} on {text}: {got}, and not {want}"));
        }
    }
    assert!(count > 500, "the table is there");
    assert!(wrong.is_empty(), "{} of {count} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_match_over_a_large_text_ends_when_it_is_asked_to() {
    let text = "a".repeat(200_000);
    let interrupt = Interrupt::default();
    interrupt.ask();
    for pattern in ["(a*)*b", "(a|aa)+\\1b", "(?=a*b)a", "a*?b"] {
        let regex = Regex::new(pattern, Options::default(), &Interrupt::default()).expect("an expression");
        let e = regex.find(&text, 0, &interrupt).expect_err("it was asked to end");
        assert_eq!(e.sqlstate.code(), "57014", "{pattern}");
    }
    interrupt.clear();
    let regex = Regex::new("(a|b)*c?$", Options::default(), &Interrupt::default()).expect("an expression");
    let groups = regex.find(&text, 0, &interrupt).expect("no interrupt").expect("a match");
    assert_eq!(groups, [Some((0, 200_000)), Some((199_999, 200_000))]);
}

#[test]
fn large_and_deep_expressions_are_refused() {
    for pattern in ["(".repeat(300) + &")".repeat(300), "(a)".repeat(600), "((a{200}){200}){200}".to_owned()]
    {
        let e = Regex::new(&pattern, Options::default(), &Interrupt::default()).err().expect("too complex");
        assert_eq!(e.sqlstate.code(), "2201B");
    }
}
