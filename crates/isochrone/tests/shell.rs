//! `isochrone sql` against a real server.

mod common;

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
