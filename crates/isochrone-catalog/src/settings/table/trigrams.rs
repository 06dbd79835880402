//! The settings of the extension `pg_trgm`.

use isochrone_types::search::trigram::Measure;

use crate::settings::definition::{Category, Setting, real};

pub(super) const CATEGORIES: &[Category] = &[("Customized Options", THRESHOLDS)];

const THRESHOLDS: &[Setting] = &[
    real(Measure::SETTINGS[0], "0.3", 0.0..=1.0, "The similarity from which `%` is true."),
    real(Measure::SETTINGS[1], "0.6", 0.0..=1.0, "The similarity from which `<%` is true."),
    real(Measure::SETTINGS[2], "0.5", 0.0..=1.0, "The similarity from which `<<%` is true."),
];
