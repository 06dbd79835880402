//! Statements that run at the leaseholder of their row (R46).

use isochrone_sim::script::edits::{edit_without_an_answer, statements_at_another_node};

#[test]
fn edits_have_the_results_and_errors_of_their_statements() {
    statements_at_another_node(1).unwrap();
}

#[test]
fn an_edit_that_is_sent_again_reports_its_commit() {
    edit_without_an_answer(1).unwrap();
}
