//! Properties of the parsers and the stored forms. The SQL scripts compare results with PostgreSQL's.

use proptest::prelude::*;

use super::configuration::{Configuration, Document};
use super::headline::Highlighter;
use super::matching::matches;
use super::*;
use crate::binary::{parse_binary, write_binary};
use crate::text::{parse_text, try_to_text};
use crate::{Datum, Settings, SqlState, Type};

fn assert_round_trips(value: &Datum, ty: Type) {
    let (settings, mut bytes) = (&Settings::default(), Vec::new());
    assert_eq!(&parse_text(&ty, &try_to_text(value, &ty, settings).unwrap(), settings).unwrap(), value);
    write_binary(value, &ty, settings, &mut bytes).unwrap();
    assert_eq!(&parse_binary(&ty, &bytes, settings).unwrap(), value);
}

proptest! {
    #[test]
    fn accepted_texts_round_trip(text in r"([aéAB12:,*'\\ !&|()]|<->|<2>){0,8}") {
        for ty in [TSVECTOR, TSQUERY] {
            let parsed = parse_text(&ty, &text, &Settings::default());
            parsed.iter().for_each(|value| assert_round_trips(value, ty));
        }
    }

    #[test]
    fn a_damaged_binary_form_is_refused_or_round_trips(
        at in 0usize..64,
        byte in prop_oneof![0u8..5, any::<u8>()],
    ) {
        for (ty, text) in [(TSVECTOR, "a:1,2B bé c:3"), (TSQUERY, "!a:* <2> (bé | c:A)")] {
            let (settings, mut bytes) = (&Settings::default(), Vec::new());
            write_binary(&parse_text(&ty, text, settings).unwrap(), &ty, settings, &mut bytes).unwrap();
            let at = at % bytes.len();
            bytes[at] = byte;
            parse_binary(&ty, &bytes, settings).iter().for_each(|value| assert_round_trips(value, ty));
        }
    }

    #[test]
    fn tokens_add_up_to_the_document(text in r#"([aeé1./_@:~+&;#<>!'"\\ -]|\.org|<style>){0,24}"#) {
        let simple = parser::tokens(&text).filter(|(kind, _)| !kind.is_compound());
        prop_assert_eq!(&String::from_iter(simple.map(|(_, token)| token)), &text);
    }

    #[test]
    fn a_document_matches_its_own_phrase(text in "1 [a-zà-üα-ωа-яא-תا-يक-हக-ஹ -]{0,30}") {
        let settings = &Settings::default();
        for oid in built_in::CONFIGURATIONS.keys() {
            let configuration = Configuration::get(*oid, settings).unwrap();
            let query = query_parser::of_words(&text, &configuration, Operator::Phrase(1), settings).unwrap();
            let mut document = Document::new(*oid, settings).unwrap();
            document.add(&text, false).unwrap();
            let vector = document.finish().unwrap();
            prop_assert!(matches(Vector::of(&vector), Query::of(&query), settings).unwrap());
        }
    }

    #[test]
    fn any_search_gives_a_headline(
        search in r#"([ab"(: -]| or ){0,12}"#,
        text in "([ab1 -]| long ){0,30}",
        options in "MinWords=[12],MaxWords=[34],MaxFragments=[0-2](,HighlightAll=1,MaxWords=-?[01])?",
    ) {
        let settings = &Settings::default();
        let simple = Configuration::get(built_in::configuration_named("simple").unwrap(), settings).unwrap();
        let query = query_parser::web_search(&search, &simple, settings).unwrap();
        Highlighter::new(&simple, Query::of(&query), &options, settings).unwrap().headline(&text).unwrap();
    }
}

#[test]
fn deep_queries_need_no_deep_stack() {
    let (settings, depth) = (&Settings::default(), 50_000);
    let query =
        parse_text(&TSQUERY, &("a <0> (".repeat(depth) + "a" + &")".repeat(depth)), settings).unwrap();
    assert_round_trips(&query, TSQUERY);
    let vector = parse_text(&TSVECTOR, "a:1", settings).unwrap();
    assert!(matches(Vector::of(&vector), Query::of(&query), settings).unwrap());
    assert_eq!(rewrite::normalize(&query, settings).unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
}

#[test]
fn stored_bytes_and_oids_stay_the_same() {
    let stored = |ty, text| {
        crate::scalars::packed::bytes(&parse_text(&ty, text, &Settings::default()).unwrap()).to_vec()
    };
    assert_eq!(stored(TSVECTOR, "a:1A"), b"\0\0\0\x0a\0\0\0\x01\0a\0\xff\xff\xf8\0\0\x40\x01");
    assert!(stored(TSQUERY, "!a:*B").ends_with(b"a\0\x94\0\x01a\x01\0\0\0\0\0\x10"));
    assert_eq!(["english", "yiddish"].map(built_in::configuration_named), [Some(13_723), Some(13_765)]);
}
