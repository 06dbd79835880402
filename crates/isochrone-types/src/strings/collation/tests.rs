use proptest::prelude::*;

use super::*;
use crate::row::{decode_value, encode_value};

const TEXT: &str = "[aAäb 019-]{0,5}";
const GARBAGE: &str = "(de|und|-u-|-|_|@|=|;|ks|co|kb|level1|true|.){0,8}";
const LOCALES: [&str; 6] =
    ["und", "sv", "und-u-ks-level1", "und-u-ks-identic", "en-u-kn-ka-shifted", "fr-CA"];

#[test]
fn the_version_is_that_of_the_pinned_library() {
    let pinned = format!("icu_collator = \"={}\"", VERSION.trim_start_matches("icu4x-"));
    assert!(include_str!("../../../Cargo.toml").contains(&pinned));
}

#[test]
fn a_keyed_value_compares_by_its_key_also_after_a_spill() {
    let collator = Collator::new("und-u-ks-level2", false).unwrap();
    let keyed = |text: &str| record::keyed(collator.key(&text.into()).unwrap(), text.into()).unwrap();
    let mut bytes = Vec::new();
    encode_value(&keyed("Abc"), &mut bytes);
    let read = decode_value(&mut &bytes[..]).unwrap();
    assert_eq!(read, keyed("aBC"));
    assert_eq!(record::unkeyed(&read).as_str(), Some("Abc"));
}

#[test]
fn a_long_run_of_marks_has_a_key() {
    let text = |last: &str| Datum::from("\u{301}".repeat(3 * MARKS_MAX) + last);
    assert_eq!(Collator::new("und", true).unwrap().compare(&text("a"), &text("B")), Ordering::Less);
}

proptest! {
    #[test]
    fn keys_compare_as_the_library_does(n in 0..LOCALES.len(), a in TEXT, b in TEXT) {
        let collator = Collator::new(LOCALES[n], true).unwrap();
        let wanted = collator.0.icu.compare(&a, &b).then(a.cmp(&b));
        prop_assert_eq!(collator.compare(&a.into(), &b.into()), wanted);
    }

    #[test]
    fn garbage_never_panics(locale in GARBAGE, text in ".{0,20}") {
        if let Ok(collator) = Collator::new(&locale, false) {
            let text = Datum::from(text);
            collator.key(&text).unwrap();
            Letters::Language(collator).map(Case::Title, &text, &Settings::default()).unwrap();
        }
    }
}
