//! A random `numeric` between two bounds. Digits are drawn in PostgreSQL's groups, so that a seed gives its
//! values.

use super::parse::parse_digits;
use super::*;

/// A draw is above the upper bound less than once in 10^12 times, unless the source is broken.
const ATTEMPTS_MAX: usize = 8;

impl Numeric {
    /// A value from `self` to `high`, which are finite and in order, with the larger of their scales. `up_to`
    /// draws an integer from zero to its argument.
    pub(crate) fn random_until(&self, high: &Numeric, up_to: impl Fn(u64) -> u64) -> Result<Numeric> {
        let (width, scale) = high.sub(self)?.big_parts().ok_or_else(overflow)?;
        let digits = width.to_string();
        // The first draw has up to four digits of base 10,000, which are aligned at the point.
        let padding = usize::from(scale.next_multiple_of(4) - scale);
        let head = &digits[..digits.len().min((digits.len() + padding - 1) % 4 + 13)];
        let highest = head.parse().map_err(|_| overflow())?;
        let draw = || {
            let (mut drawn, mut left) = (up_to(highest).to_string(), digits.len() - head.len());
            while left > 0 {
                let count = if left >= 16 { 16 } else { left.min(4) };
                let more = format!("{:0count$}", up_to(10u64.pow(count as u32) - 1));
                // The lowest group of four digits comes first.
                drawn.extend(more.as_bytes().rchunks(4).flatten().map(|digit| char::from(*digit)));
                left -= count;
            }
            parse_digits(drawn.as_bytes())
        };
        let offset = std::iter::repeat_with(draw).take(ATTEMPTS_MAX).find(|offset| *offset <= width);
        self.add(&Numeric::new_big(offset.unwrap_or_default(), scale)?)
    }
}
