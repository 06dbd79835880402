//! Tests of the table of settings, and of how long values last.

use super::*;

#[test]
fn lives_and_forms() {
    let mut s = Settings::default();
    assert_eq!(s.get("datestyle").unwrap(), "ISO, MDY");
    s.set("DateStyle", Some("dmy"), false).unwrap();
    s.set("statement_timeout", Some("1500"), false).unwrap();
    s.set("work_mem", Some("64MB"), true).unwrap();
    assert_eq!(s.get("DateStyle").unwrap(), "ISO, DMY");
    assert_eq!(s.get("statement_timeout").unwrap(), "1500ms");
    assert_eq!(s.get("work_mem").unwrap(), "64MB");
    s.commit();
    assert_eq!(s.get("work_mem").unwrap(), "4MB");
    assert_eq!(s.statement_timeout(), Some(Duration::from_millis(1500)));
    s.set("statement_timeout", Some("2min"), false).unwrap();
    s.rollback();
    assert_eq!(s.get("statement_timeout").unwrap(), "1500ms");
    s.set("statement_timeout", None, false).unwrap();
    assert_eq!(s.statement_timeout(), None);
    for (name, value, code) in [
        ("nonsense", "1", "42704"),
        ("server_version", "1", "55P02"),
        ("client_encoding", "latin99", "22023"),
        ("DateStyle", "german, iso", "22023"),
        ("jit", "maybe", "22023"),
        ("extra_float_digits", "99", "22023"),
        ("standard_conforming_strings", "off", "0A000"),
    ] {
        assert_eq!(s.set(name, Some(value), false).unwrap_err().sqlstate.code(), code, "{name}");
    }
    s.set("client_encoding", Some("SQL_ASCII"), false).unwrap();
    assert_eq!(s.get("client_encoding").unwrap(), "SQL_ASCII");
    s.set("my.own", Some("x"), false).unwrap();
    assert_eq!(s.get("my.own").unwrap(), "x");
    assert_eq!(split_path("\"$user\", Public"), ["$user", "public"]);
    assert_eq!(split_path("\"a, \"\"B\", c"), ["a, \"B", "c"]);
    assert!(split_path(" ").is_empty());
}

#[test]
fn the_client_hears_of_changes_once() {
    let mut s = Settings::default();
    assert!(s.report_all().iter().any(|(n, v)| n == "server_encoding" && v == "UTF8"));
    assert!(s.report_changes().is_empty());
    s.set("application_name", Some("psql"), false).unwrap();
    assert_eq!(s.report_changes(), [("application_name".to_string(), "psql".to_string())]);
}

#[test]
fn names_are_unique_and_defaults_are_canonical() {
    assert!(table::ALL.windows(2).all(|w| w[0].0.name.to_lowercase() < w[1].0.name.to_lowercase()));
    for (setting, _) in table::ALL.iter() {
        if setting.require_changeable(true).is_ok() && setting.name != SEED {
            assert_eq!(setting.normalise(setting.default, setting.default).unwrap(), setting.default);
        }
    }
}

#[test]
fn some_settings_change_only_at_login() {
    let mut s = Settings::default();
    s.set_initial("post_auth_delay", "60").unwrap();
    assert_eq!(s.get("post_auth_delay").unwrap(), "1min");
    assert_eq!(s.set("post_auth_delay", None, false).unwrap_err().sqlstate.code(), "55P02");
    assert_eq!(s.set_initial("fsync", "off").unwrap_err().sqlstate.code(), "55P02");
}

#[test]
fn portable_settings_have_custom_ones_and_no_identity() {
    let mut s = Settings::default();
    s.log_in("alice", 7);
    s.set_fixed("ssl", "on");
    for (name, value) in [("app.rate", "2"), ("hnsw.ef_search", "9"), ("role", "bob")] {
        s.set(name, Some(value), false).unwrap();
    }
    let wanted = [("app.rate", "2"), ("hnsw.ef_search", "9")].map(|(n, v)| (n.to_owned(), v.to_owned()));
    assert_eq!(s.portable(), wanted);
}

#[test]
fn derived_settings_follow_their_values_beside_custom_ones() {
    let mut s = Settings::default();
    let first = s.fingerprint();
    s.set("app.tenant", Some("7"), true).unwrap();
    let mark = s.mark();
    assert_eq!(s.fingerprint(), first);
    s.set("extra_float_digits", Some("3"), true).unwrap();
    s.set("app.tenant", Some("8"), true).unwrap();
    assert!(s.fingerprint() != first && s.eval().extra_float_digits == 3);
    s.restore(&mark);
    assert!(s.fingerprint() == first && s.eval().extra_float_digits == 1);
    s.set("hnsw.ef_search", Some("9"), true).unwrap();
    assert_eq!(s.eval().vector_search.ef_search, 9);
}
