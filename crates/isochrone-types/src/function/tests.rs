use super::*;

#[test]
fn every_function_resolves_with_its_own_types() {
    for table in [&TABLES.operators, &TABLES.functions, &TABLES.recent] {
        for sigs in table.values() {
            for s in sigs {
                let args: Vec<Type> = s.args.iter().map(|p| some_type(*p)).collect();
                assert!(matches!(choose(sigs, &args), Choice::One(_)), "{s:?}");
            }
        }
    }
}

fn some_type(p: P) -> Type {
    match p {
        P::T(t) => t,
        P::Any | P::NonArray | P::Element | P::Subtype => Type::Int4,
        P::Range => Type::Range(3904),
        P::Multirange => Type::Multirange(4451),
        P::Array => Type::Array(&Type::Int4),
        P::Enum => Type::Enum(crate::types::ENUM_OIDS.start),
    }
}

/// Any function, with any values of the types it takes.
#[test]
fn no_function_panics_and_every_result_is_of_its_type() {
    use crate::proptests::value;
    use proptest::strategy::{Strategy, ValueTree};
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let settings = crate::Settings {
        time_zone: crate::TimeZone::parse("America/New_York").unwrap(),
        ..crate::Settings::default()
    };
    let mut names: Vec<_> = TABLES.operators.iter().chain(&TABLES.functions).chain(&TABLES.recent).collect();
    names.sort_by_key(|n| n.0);
    for sig in names.into_iter().flat_map(|n| n.1) {
        for _ in 0..100 {
            let args: Vec<Datum> = sig
                .args
                .iter()
                .map(|p| value(some_type(*p)).new_tree(&mut runner).unwrap().current())
                .collect();
            if sig.strict && args.iter().any(Datum::is_null) {
                continue;
            }
            let result = EvalContext::with_settings(&settings, |c| (sig.func)(&args, c));
            match result {
                Ok(d) if !d.is_null() => {
                    let natural = d.natural_type();
                    let want = some_type(sig.result).base();
                    // A NULL tells no type; `ResolvedFunction::call` supplies it.
                    let alone = args.iter().any(Datum::is_null) && matches!(d, Datum::Array(_));
                    let same = natural == want
                        || (natural == Type::Text && want == Type::Name)
                        || (natural == Type::Oid && want.is_reg())
                        || (natural == Type::Varbit(None) && want == Type::Bit(None))
                        || (want == Type::Void && d == Datum::text(""))
                        || alone;
                    assert!(same, "{} {args:?} gave {d:?}", sig.name);
                    // Dates and times stay in range: they print.
                    crate::text::to_text(&d, &want, &settings);
                }
                Ok(_) => {}
                Err(e) => {
                    assert!(!e.sqlstate.code().starts_with("XX"), "{} {args:?} failed with {e}", sig.name)
                }
            }
        }
    }
}

fn call(name: &str, args: &[Datum], settings: &crate::Settings) -> Result<Datum> {
    let types: Vec<Type> = args.iter().map(Datum::natural_type).collect();
    let f = resolve_function(name, &types).or_else(|_| resolve_operator(name, Some(&types[0]), &types[1]))?;
    EvalContext::with_settings(settings, |c| f.call(args, c))
}

#[test]
fn a_statement_ends_inside_of_a_call() {
    let settings = crate::Settings::default();
    settings.interrupt.ask();
    for (name, args) in [("upper", vec![Datum::text("a")]), ("factorial", vec![Datum::Int8(30_000)])] {
        let e = call(name, &args, &settings).unwrap_err();
        assert_eq!(e.sqlstate, SqlState::QUERY_CANCELED, "{name}");
    }
}

#[test]
fn large_arguments_give_what_small_ones_do() {
    let settings = crate::Settings::default();
    let text = |s: &str| Datum::text(s);
    // The first of equal characters counts, and one without a counterpart goes.
    let translated = call("translate", &[text("banana!"), text("aan!"), text("oxe")], &settings).unwrap();
    assert_eq!(translated, text("boeoeo"));
    let array = |items: std::ops::Range<i32>| Datum::array(Type::Int4, items.map(Datum::Int4).collect());
    for (large, small) in [(0..100_000, 99_000..100_000), (0..10, 3..5)] {
        assert_eq!(
            call("@>", &[array(large.clone()), array(small.clone())], &settings).unwrap(),
            true.into()
        );
        assert_eq!(call("@>", &[array(small), array(large.clone())], &settings).unwrap(), false.into());
        assert_eq!(call("&&", &[array(large), array(-100_000..0)], &settings).unwrap(), false.into());
    }
}

/// Asks to stop at the tenth look at the interrupt.
struct Impatient(crate::Interrupt, std::sync::atomic::AtomicU32);

impl crate::Scheduler for Impatient {
    fn yield_slice(&self) {
        if self.1.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < 10 {
            self.0.set_due(true)
        } else {
            self.0.ask()
        }
    }
}

#[test]
fn long_calls_look_at_the_interrupt_again_and_again() {
    let (long, a, b) = (Datum::text("a".repeat(1 << 20)), Datum::text("a"), Datum::text("b"));
    let many = Datum::array(Type::Int4, (0..1_000).map(Datum::Int4).collect());
    let number = Datum::Numeric(format!("2.{}", "3".repeat(900)).parse().unwrap());
    for (names, args) in [
        (
            "upper lower initcap reverse md5 quote_ident quote_literal format concat unicode_assigned",
            vec![long.clone()],
        ),
        ("strpos string_to_array like_escape ~ ~~* regexp_count", vec![long.clone(), b.clone()]),
        ("ltrim rtrim regexp_count regexp_split_to_array", vec![long.clone(), a.clone()]),
        ("replace translate regexp_replace", vec![long.clone(), a.clone(), b.clone()]),
        ("split_part", vec![long.clone(), b, 2.into()]),
        ("decode", vec![long, "hex".into()]),
        ("encode", vec![Datum::bytes([0; 1 << 12]), "hex".into()]),
        ("repeat lpad rpad", vec![a.clone(), (1 << 20).into()]),
        ("|| @> &&", vec![many.clone(), many.clone()]),
        ("array_append array_remove array_position", vec![many.clone(), (-1).into()]),
        ("array_sort array_reverse array_shuffle", vec![many.clone()]),
        ("crc32 crc32c", vec![Datum::bytes(vec![0; 1 << 20])]),
        ("array_to_string", vec![many, a]),
        ("exp ln log", vec![number.clone()]),
        ("power log", vec![number.clone(), number]),
    ] {
        for name in names.split(' ') {
            let settings = crate::Settings::default();
            let scheduler: std::sync::Arc<dyn crate::Scheduler> =
                std::sync::Arc::new(Impatient(settings.interrupt.clone(), 0.into()));
            settings.interrupt.set_scheduler(std::sync::Arc::downgrade(&scheduler));
            settings.interrupt.set_due(true);
            assert_eq!(
                call(name, &args, &settings).err().map(|e| e.sqlstate),
                Some(SqlState::QUERY_CANCELED),
                "{name}"
            );
        }
    }
}

#[test]
fn results_far_larger_than_their_arguments_ask_for_memory() {
    let settings = crate::Settings {
        memory: isochrone_base::memory::Budget::new(4 << 20, 3 << 20),
        ..Default::default()
    };
    let times = |s: &str, n| Datum::text(s.repeat(n));
    let (long, ints) = (times("a", 100_000), |v: i32, n| Datum::array(Type::Int4, vec![v.into(); n]));
    for (name, args) in [
        ("replace", vec![long.clone(), "a".into(), long.clone()]),
        ("regexp_replace", vec![long.clone(), ".*".into(), times("\\&", 100_000)]),
        ("regexp_split_to_array", vec![long.clone(), "".into()]),
        ("string_to_array", vec![long.clone(), "a".into()]),
        ("format", vec![times("%1$s", 1_000), long.clone()]),
        ("format", vec!["%50000000s".into(), "".into()]),
        ("lpad", vec!["".into(), 50_000_000.into()]),
        ("array_fill", vec![long.clone(), ints(1_000, 1)]),
        ("array_to_string", vec![ints(1, 1_000), long]),
    ] {
        assert_eq!(
            call(name, &args, &settings).err().map(|e| e.sqlstate),
            Some(SqlState::OUT_OF_MEMORY),
            "{name}"
        );
    }
    let tiny = Datum::array(Type::Numeric(None), vec![crate::Numeric::from_parts(1, 16_000).into(); 1_000]);
    assert_eq!(call("concat", &[tiny], &settings).err().map(|e| e.sqlstate), Some(SqlState::OUT_OF_MEMORY));
    assert_eq!(settings.memory.used(), 0);
}

#[test]
fn values_nest_only_so_deep() {
    let settings = crate::Settings::default();
    let nested = |ty, n| crate::text::parse_text(&ty, &("[".repeat(n) + &"]".repeat(n)), &settings);
    let too_deep = |r: Result<Datum>| assert_eq!(r.unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
    too_deep(nested(Type::Json, 100_000));
    let deepest = nested(Type::Jsonb, crate::containers::json::DEPTH_MAX).unwrap();
    assert!(call("@>", &[deepest.clone(), deepest.clone()], &settings).unwrap().is_true());
    too_deep(call("jsonb_build_array", &[deepest], &settings));
    let wrap = |row, _| {
        crate::containers::record::construct(
            [("f1".into(), Type::Array(&Type::Record))].into(),
            vec![Datum::array(Type::Record, vec![row])],
            &settings,
        )
    };
    too_deep((0..100).try_fold(Datum::Null, wrap));
}

#[test]
fn uuids_of_version_7_ascend_whatever_the_clock_does() {
    let first = crate::Settings::default();
    let mut sessions =
        [first.clone(), crate::Settings { uuid_clock: first.uuid_clock, ..Default::default() }];
    let mut last = Datum::Uuid([0; 16]);
    for n in 0..10_000 {
        let session = &mut sessions[n % 2];
        session.transaction_time = [5_000_000, 5_000_001, 9_000_000, 1][n / 2_500];
        let next = call("uuidv7", &[], session).unwrap();
        assert!(next > last, "{n}");
        last = next;
    }
    let part = |name, of: &Datum| call(name, std::slice::from_ref(of), &sessions[0]).unwrap();
    assert_eq!(part("uuid_extract_version", &last), Datum::Int2(7));
    assert_eq!(part("uuid_extract_timestamp", &last), Datum::Timestamptz(9_001_000));
    let back = Datum::Interval(crate::Interval { months: 0, days: 0, micros: -2_000_000 });
    assert_eq!(part("uuid_extract_timestamp", &part("uuidv7", &back)), Datum::Timestamptz(7_001_000));
}

#[test]
fn long_arrays_are_sorted_and_shuffled_without_loss() {
    let settings = crate::Settings::default();
    settings.set_seed(0.5);
    let (session, random) = (crate::SessionInfo::default(), || settings.seed.bits().unwrap());
    let c = EvalContext {
        settings: &settings,
        session: &session,
        statement_time: 0,
        clock: &|| 0,
        random: &random,
    };
    let run = |name, of: &Datum| {
        resolve_function(name, &[of.natural_type()]).unwrap().call(std::slice::from_ref(of), &c).unwrap()
    };
    let sorted = Datum::array(Type::Int4, (0..3_001).map(|n| Datum::Int4(n / 3)).collect());
    let shuffled = run("array_shuffle", &sorted);
    assert_ne!(shuffled, sorted);
    assert_eq!(run("array_sort", &shuffled), sorted);
}

#[test]
fn an_array_is_sorted_by_its_collation() {
    use crate::strings::collation::{Collator, Order};
    let texts = |all: [Option<&str>; 4]| Datum::array(Type::Text, all.map(Datum::from).into());
    let order = Order::Text(Collator::new("de", true).unwrap());
    let given = [texts([Some("B"), None, Some("ä"), Some("c")])];
    let sorted =
        EvalContext::with_settings(&crate::Settings::default(), |c| array_sort(&given, Some(&order), c));
    assert_eq!(sorted.unwrap(), texts([Some("ä"), Some("B"), Some("c"), None]));
}
