//! Tokens, and the statements of a script.

use isochrone_syntax::lexer::{Kind, Lexer, unquote};
use isochrone_syntax::script::{first_word, is_query, split};

#[test]
fn a_string_goes_on_after_a_line_break_only() {
    let values = |text| Vec::from_iter(Lexer::new(text).map(|token| unquote(token).unwrap()));
    assert_eq!(values("'a' -- 'x'\n 'b'"), ["ab"]);
    assert_eq!(values("'a' 'b'"), ["a", "b"]);
    assert_eq!(values("'a' /**/\n'b'"), ["a", "b"]);
}

#[test]
fn tokens_end_where_postgresql_ends_them() {
    for (text, tokens) in [
        ("a>=-1", "a >= - 1"),
        ("a@-1", "a @- 1"),
        ("a*/* c */b--c", "a * b"),
        ("1..2", "1 .. 2"),
        ("a$1:=$1::b=>.5e-1", "a$1 := $1 :: b => .5e-1"),
    ] {
        assert_eq!(Vec::from_iter(Lexer::new(text).map(|token| token.text)).join(" "), tokens);
    }
}

proptest::proptest! {
    #[test]
    fn only_blanks_and_comments_lie_between_tokens(text in r#"([-+*/<=@.:$'"\\ \n01_eux]|é|U&|E'|uescape){0,12}"#) {
        let mut end = 0;
        for token in Lexer::new(&text) {
            let bytes = token.span().range();
            assert!(!bytes.is_empty() && token.text == &text[bytes.clone()]);
            assert_eq!(Lexer::new(&text[end..bytes.start]).count(), 0);
            if matches!(token.kind, Kind::String | Kind::QuotedName) {
                let _may_have_a_bad_escape = unquote(token);
            }
            end = bytes.end;
        }
        assert_eq!(Lexer::new(&text[end..]).count(), 0);
    }
}

fn texts(sql: &str) -> Vec<&str> {
    split(sql).into_iter().map(|range| &sql[range]).collect()
}

#[test]
fn scripts_are_split_at_the_semicolons_between_statements() {
    assert_eq!(texts(" ; -- a;\n ;"), Vec::<&str>::new());
    assert_eq!(texts("  select 1 ;; -- x\n values ('a;b') ; "), ["select 1", "values ('a;b')"]);
    assert_eq!(
        texts("select ';', \";\", E'\\';' ; /* ; /* ; */ ; */ values ($1, $$;$$, $a$ ; $a$) -- x;\n;b"),
        ["select ';', \";\", E'\\';'", "values ($1, $$;$$, $a$ ; $a$) -- x;", "b"]
    );
    assert_eq!(texts("select 'open ; "), ["select 'open ;"]);
    assert_eq!(texts("select 'it''s;'; x"), ["select 'it''s;'", "x"]);
    assert_eq!(texts("a/* open ;"), ["a/* open ;"]);
    assert_eq!(texts("é'ü;'; ß"), ["é'ü;'", "ß"]);
    let routine = "create procedure p() begin atomic select case when a then 1 end; end";
    assert_eq!(texts(&format!("{routine}; end")), [routine, "end"]);
}

#[test]
fn the_first_word_tells_a_query() {
    assert!(is_query("SELECT 1") && is_query("(select 1)") && !is_query("selects") && !is_query("BEGIN"));
    assert_eq!(first_word("Begin;"), "begin");
}
