//! Numbers in settings, with their units of memory or time: `64MB`, `1.5 s`, `0x10`.

/// Unit names with their sizes, largest first.
type Scale = &'static [(&'static str, f64)];

const KIB: f64 = 1024.0;
const MEMORY: Scale =
    &[("TB", KIB * KIB * KIB * KIB), ("GB", KIB * KIB * KIB), ("MB", KIB * KIB), ("kB", KIB), ("B", 1.0)];
const TIME: Scale = &[("d", 864e8), ("h", 36e8), ("min", 6e7), ("s", 1e6), ("ms", 1e3), ("us", 1.0)];

/// What a bare number of a setting counts.
#[derive(Clone, Copy)]
pub(super) struct Unit {
    pub name: &'static str,
    size: f64,
    scale: Scale,
}

/// Why a text is no value of a numeric setting.
pub(super) enum Malformed {
    Number,
    Unit(Unit),
    Overflow,
}

impl Malformed {
    pub fn hint(&self) -> Option<String> {
        match self {
            Malformed::Number => None,
            Malformed::Overflow => Some("Value exceeds integer range.".to_owned()),
            Malformed::Unit(unit) => {
                let ((largest, _), others) = unit.scale.split_first()?;
                let others: Vec<_> = others.iter().rev().map(|(name, _)| *name).collect();
                let others = others.join("\", \"");
                Some(format!("Valid units for this parameter are \"{others}\", and \"{largest}\"."))
            }
        }
    }
}

impl Unit {
    pub const BYTES: Unit = Unit { name: "B", size: 1.0, scale: MEMORY };
    pub const KILOBYTES: Unit = Unit { name: "kB", size: KIB, scale: MEMORY };
    pub const PAGES: Unit = Unit { name: "8kB", size: 8.0 * KIB, scale: MEMORY };
    pub const MILLISECONDS: Unit = Unit { name: "ms", size: 1e3, scale: TIME };
    pub const SECONDS: Unit = Unit { name: "s", size: 1e6, scale: TIME };

    /// Converts from the named unit. A fraction is first rounded to the next smaller unit.
    fn convert(self, number: f64, name: &str) -> Option<f64> {
        let at = self.scale.iter().position(|unit| unit.0 == name)?;
        let amount = number * self.scale[at].1;
        let rounded = self.scale.get(at + 1).map(|(_, step)| (amount / step).round_ties_even() * step);
        Some(rounded.unwrap_or(amount) / self.size)
    }

    /// The number in the largest unit in which it is whole, or else in the smallest.
    fn largest(self, number: f64) -> (f64, &'static str) {
        let mut scaled = (number, self.name);
        for (name, size) in self.scale {
            scaled = (number * self.size / size, *name);
            if (scaled.0 - scaled.0.round()).abs() <= scaled.0 * 1e-12 {
                break;
            }
        }
        scaled
    }
}

/// Splits off the number in front. A leading zero makes an integer octal.
fn split_number(text: &str, is_integer: bool) -> Option<(f64, &str)> {
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let in_radix = |from: usize, radix: u32| {
        let digits = text[from..].chars().map_while(|c| c.to_digit(radix));
        let (number, end) =
            digits.fold((0.0, from), |(n, end), digit| (n * f64::from(radix) + f64::from(digit), end + 1));
        (end > from).then_some((sign * number, &text[end..]))
    };
    if text.starts_with("0x") || text.starts_with("0X") {
        return in_radix(2, 16);
    }
    if !is_integer && ["inf", "infinity"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Some((sign * f64::INFINITY, ""));
    }
    // No unit begins with one of these characters.
    let end = text.find(|c| !matches!(c, '0'..='9' | '.' | 'e' | 'E' | '+' | '-')).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    if is_integer && digits.starts_with('0') && !digits.contains(['.', 'e', 'E']) {
        return in_radix(0, 8);
    }
    let number: f64 = digits.parse().ok()?;
    (number.is_finite() && !digits.starts_with(['+', '-'])).then_some((sign * number, rest))
}

fn parse(text: &str, unit: Option<Unit>, is_integer: bool) -> Result<f64, Malformed> {
    let (number, rest) = split_number(text.trim_ascii(), is_integer).ok_or(Malformed::Number)?;
    match (rest.trim_ascii(), unit) {
        ("", _) => Ok(number),
        (_, None) => Err(Malformed::Number),
        (name, Some(unit)) => unit.convert(number, name).ok_or(Malformed::Unit(unit)),
    }
}

pub(super) fn parse_real(text: &str, unit: Option<Unit>) -> Result<f64, Malformed> {
    parse(text, unit, false)
}

pub(super) fn parse_integer(text: &str, unit: Option<Unit>) -> Result<i32, Malformed> {
    i32::try_from(parse(text, unit, true)?.round_ties_even() as i64).map_err(|_| Malformed::Overflow)
}

/// The milliseconds of `100`, `5s` or `2 h`, unless they are negative.
pub(super) fn parse_ms(text: &str) -> Option<u64> {
    parse_integer(text, Some(Unit::MILLISECONDS)).ok()?.try_into().ok()
}

/// Zero and negative numbers have special meanings, and are shown without a unit.
fn scaled(number: f64, unit: Option<Unit>) -> (f64, &'static str) {
    unit.filter(|_| number > 0.0).map_or((number, ""), |unit| unit.largest(number))
}

pub(super) fn show_integer(number: i32, unit: Option<Unit>) -> String {
    let (number, unit) = scaled(number.into(), unit);
    format!("{}{unit}", number as i64)
}

/// Prints six significant digits, as C's `%g` does.
pub(super) fn show_real(number: f64, unit: Option<Unit>) -> String {
    let (number, unit) = scaled(number, unit);
    let rounded = format!("{number:.5e}");
    let Some((digits, exponent)) = rounded.split_once('e') else {
        return if number < 0.0 { "-Infinity" } else { "Infinity" }.to_owned();
    };
    match exponent.parse().unwrap_or(0) {
        -4..6 => format!("{}{unit}", rounded.parse().unwrap_or(number)),
        exponent => format!("{}e{exponent:+03}{unit}", digits.trim_end_matches('0').trim_end_matches('.')),
    }
}
