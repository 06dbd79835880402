//! Databases with regions, and the localities of their tables. The scripts are in `localities/`.

use isochrone_sim::script::regions::localities;

fn script(name: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/sim/localities/{name}.txt", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

fn play(name: &str) {
    passes(localities::of_script(1, &script(name)));
}

fn play_at(level: &str, name: &str) {
    let script =
        format!("1: SET CLUSTER SETTING default_transaction_isolation = '{level}'\n{}", script(name));
    passes(localities::of_script(1, &script).map_err(|wrong| format!("at {level}: {wrong}")));
}

fn passes(outcome: Result<(), String>) {
    outcome.unwrap_or_else(|wrong| panic!("{wrong}"));
}

#[test]
fn regions_and_localities_are_short_forms_of_zones() {
    play("zones");
}

#[test]
fn tables_that_are_regional_by_row_answer_as_others_do() {
    for level in ["serializable", "repeatable read", "read committed"] {
        play_at(level, "rows");
    }
}

#[test]
fn tables_that_are_regional_by_row_can_be_changed() {
    play("changes");
}

#[test]
fn near_rows_cost_no_far_round_trip() {
    play_at("serializable", "costs");
}

#[test]
fn nor_do_they_at_read_committed() {
    play_at("read committed", "costs");
}

#[test]
fn rows_and_their_entries_stay_in_their_region() {
    play("residency");
}

#[test]
fn two_regions_cannot_take_one_key() {
    passes(localities::race_for_one_key(1));
}

#[test]
fn keys_stay_unique_when_a_claim_is_lost() {
    passes(localities::lost_claim(1));
}

#[test]
fn a_child_keeps_its_parent_when_that_moves() {
    passes(localities::parent_leaves_its_region(1));
}

#[test]
fn a_key_that_is_looked_for_abroad_is_not_stored_there() {
    passes(localities::key_stays_home(1));
}
