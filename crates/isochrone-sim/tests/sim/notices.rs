//! Commit notices, early resolution and piggybacking (R34 to R36): what they save, and deaths among them.

use isochrone_kv::Isolation::{ReadCommitted, Serializable};
use isochrone_sim::script::notices::{
    PIECES, death_at_an_early_resolution, next_holder_reads_while_the_log_stalls,
};
use isochrone_sim::script::steps::VICTIMS;
use isochrone_sim::script::{MOMENTS, entries};

use crate::seeds;

#[test]
fn a_commit_over_n_shards_takes_at_most_n_and_a_half_entries() {
    for seed in 1..=seeds(1) {
        for width in [2, 3, 4, 10] {
            let (entries, n) = (entries::per_commit(seed, width).unwrap(), width as f64);
            println!("{width} shards: {entries:.2} entries");
            assert!((n..=n + 0.5).contains(&entries), "seed {seed}, {width} shards: {entries} entries");
        }
    }
}

#[test]
fn the_next_holder_of_a_row_waits_for_an_entry_only_if_the_notice_is_lost() {
    for seed in 1..=seeds(3) {
        for isolation in [ReadCommitted, Serializable] {
            for has_notice in [true, false] {
                let has_read = next_holder_reads_while_the_log_stalls(seed, isolation, has_notice);
                assert_eq!(has_read, Ok(has_notice), "seed {seed}, {isolation:?}");
            }
        }
    }
}

#[test]
fn a_transfer_survives_any_death_at_an_early_resolution() {
    for seed in 1..=seeds(1) {
        for piece in PIECES {
            for victim in VICTIMS {
                for moment in MOMENTS {
                    let ended = death_at_an_early_resolution(seed, piece, victim, moment);
                    assert_eq!(ended, Ok(()), "seed {seed}, piece {piece:?}, victim {victim:?}, {moment:?}");
                }
            }
        }
    }
}
