//! `isochrone sql` against a real server.

use crate::common;

#[test]
fn commands_and_errors() {
    let dir = tempfile::tempdir().unwrap();
    let server = common::Server::start(dir.path());
    let url = format!("postgresql://root@{}/isochrone", server.sql);
    for (script, code, shown) in [
        (
            "create table t (k int primary key, up int references t);\n\\d t",
            0,
            "Referenced by:\n    t FOREIGN KEY (up)",
        ),
        ("\\d", 0, " public | t    | table | root"),
        ("\\x\n\\timing on\nselect '\n\\q' as a", 0, "-[ RECORD 1 ]\na | \n  | \\q\nTime: "),
        ("select 1;\n select no from t", 1, "LINE 2:  select no from t\n                ^"),
        ("select\n\\e", 0, "42"),
        ("select 1; COPY t FROM stdin", 1, "use psql"),
        ("\\d none", 1, "there is no relation named none"),
        ("\\what", 1, "unknown command \\what"),
    ] {
        let out = common::isochrone()
            .env("VISUAL", "echo 6 \\* 7 >>")
            .args(["sql", &url, "-c", script])
            .output()
            .unwrap();
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        assert!(out.status.code() == Some(code) && text.contains(shown), "{script}\n{text}");
    }
}

#[test]
fn control_characters_are_escaped() {
    let dir = tempfile::tempdir().unwrap();
    let server = common::Server::start(dir.path());
    let url = format!("postgresql://root@{}/isochrone", server.sql);
    let check = |args: &[&str], shown: &str| {
        let out = common::isochrone().args(args).output().unwrap();
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        let is_plain = text.chars().all(|c| c == '\n' || !c.is_control());
        assert!(is_plain && text.contains(shown), "{args:?}\n{text:?}");
    };
    for (script, shown) in [
        ("select '\x1b\r\x7f\u{9b}' as a, 'b\tc' as b", r" \x1B\r\x7F\u009B | b       c"),
        ("select '\x1b' as a, 1 as b", "  a   | b\n------+---\n \\x1B | 1"),
        ("\\x\nselect '\x07' as \"\x1b\"", r"\x1B | \x07"),
        ("create table \"t\x1b\" as select '\u{9b}' as v;\n\\dt", r"| t\x1B |"),
        ("\\d \"t\x1b\"", r"table public.t\x1B"),
        ("select '\x1b'::int", r#""\x1B""#),
        ("do $$ begin raise notice '\x1b'; end $$", r"NOTICE:  \x1B"),
    ] {
        check(&["sql", &url, "-c", script], shown);
    }
    check(&["log", &url], r"t\x1B");
    check(&["log", &url, "--json"], r"\u009b");
    check(&["audit", "\x1b"], r"cannot read \x1B");
}
