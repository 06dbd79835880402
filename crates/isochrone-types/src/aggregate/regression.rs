//! Aggregates of pairs `(y, x)`: covariance, correlation and linear regression. Sums that overflow are 22003.

use super::{FloatSpread, overflow};
use crate::{Datum, Result};

/// Is it one of them?
pub fn takes_pairs(name: &str) -> bool {
    name == "corr" || name.starts_with("covar_") || name.starts_with("regr_")
}

#[derive(Clone, Debug, Default)]
pub(super) struct Pairs {
    x: FloatSpread,
    y: FloatSpread,
    /// Sum of the products of both deviations.
    products: f64,
}

impl Pairs {
    pub fn add(&mut self, y: f64, x: f64) -> Result<()> {
        let n = self.x.n + 1.0;
        // In PostgreSQL's order of operations, which decides the last digit.
        let scale = if n > 1.0 { 1.0 / (n * (n - 1.0)) } else { 0.0 };
        let mut product = 1.0;
        for (s, v) in [(&mut self.x, x), (&mut self.y, y)] {
            let finite = v.is_finite() && s.sum.is_finite();
            (s.n, s.sum) = (n, s.sum + v);
            let deviation = if finite { v * n - s.sum } else { f64::NAN };
            s.squares += deviation * deviation * scale;
            product *= deviation;
            if finite && (s.sum.is_infinite() || s.squares.is_infinite()) {
                return Err(overflow());
            }
        }
        self.products += product * scale;
        Ok(())
    }

    /// The value of the aggregate of this name, over one pair at least.
    pub fn finish(&self, name: &str) -> Datum {
        let (n, xx, yy, xy) = (self.x.n, self.x.squares, self.y.squares, self.products);
        Datum::Float8(match name {
            "regr_sxx" => xx,
            "regr_syy" => yy,
            "regr_sxy" => xy,
            "regr_avgx" => self.x.sum / n,
            "regr_avgy" => self.y.sum / n,
            "covar_pop" => xy / n,
            "covar_samp" if n > 1.0 => xy / (n - 1.0),
            _ if xx == 0.0 => return Datum::Null,
            "regr_slope" => xy / xx,
            "regr_intercept" => (self.y.sum - self.x.sum * xy / xx) / n,
            "regr_r2" if yy == 0.0 => 1.0,
            "regr_r2" => xy * xy / (xx * yy),
            "corr" if yy != 0.0 => xy / (xx * yy).sqrt(),
            _ => return Datum::Null,
        })
    }
}
