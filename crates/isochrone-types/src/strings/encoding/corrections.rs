//! Where PostgreSQL converts a character differently from the WHATWG tables. A *code* is the bytes of one
//! character, read as a big-endian number.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use encoding_rs as rs;

/// What one encoding does instead of its table.
pub(super) struct Corrections {
    /// The characters of consecutive codes, from the given one. U+FFFD marks a code without a character.
    runs: &'static [(u32, &'static str)],
    /// Codes of the table that are read, but never written.
    read_only: fn(u32) -> bool,
    /// The code of a character that the table does not write.
    unwritten: fn(char) -> Option<u32>,
}

pub(super) const NONE: Corrections = Corrections { runs: &[], read_only: |_| false, unwritten: |_| None };

pub(super) const KOI8U: Corrections = Corrections { runs: &[(0xae, "╝"), (0xbe, "╬")], ..NONE };

/// The table is that of GBK, which has many more codes.
pub(super) const EUC_CN: Corrections =
    Corrections { runs: &[(0xa1a4, "・"), (0xa1aa, "―")], read_only: is_outside_euc, ..NONE };

/// The table is that of UHC, which has many more codes.
pub(super) const EUC_KR: Corrections =
    Corrections { runs: &[(0xa2e8, "㉾")], read_only: is_outside_euc, ..NONE };

/// NEC and IBM both added these signs. PostgreSQL writes IBM's codes. It also writes five signs of JIS X 0208
/// that Windows reads as their look-alikes.
pub(super) const SJIS: Corrections = Corrections {
    runs: &[(0xfa4a, "ⅠⅡⅢⅣⅤⅥⅦⅧⅨⅩ"), (0xfa58, "㈱№℡")],
    read_only: |code| matches!(code, 0x8754..=0x875d | 0x8782 | 0x8784 | 0x878a),
    unwritten: |c| match c {
        '〜' => Some(0x8160),
        '‖' => Some(0x8161),
        '¢' => Some(0x8191),
        '£' => Some(0x8192),
        '¬' => Some(0x81ca),
        _ => None,
    },
};

/// The table has IBM's additions where Windows has them. PostgreSQL has them in and after JIS X 0212.
pub(super) const EUC_JP: Corrections = Corrections {
    runs: &[
        (0x8fa2c3, "￤"),
        (0x8ff3f3, "ⅰⅱⅲⅳⅴⅵⅶⅷⅸⅹⅠⅡ"),
        (0x8ff4a1, "ⅢⅣⅤⅥⅦⅧⅨⅩ＇＂㈱№℡炻仼僴凬匇匤\u{fa0e}咊坙\u{fa0f}\u{fa10}增寬峵嵓\u{fa11}"),
        (0x8ff4be, "德悅愠敎昻晥\u{fa12}\u{f929}栁\u{fa13}\u{fa14}橫櫢"),
        (0x8ff4cb, "淸淲瀨\u{fa15}\u{fa16}甁皂皞\u{fa17}礰\u{fa18}\u{fa19}\u{fa1a}\u{fa1b}竧"),
        (0x8ff4da, "\u{fa1c}\u{fa1d}綠緖\u{fa1e}荢\u{fa1f}薰\u{fa20}\u{fa21}蠇\u{fa22}譿賴赶"),
        (0x8ff4e9, "\u{fa23}\u{fa24}\u{fa25}郞\u{fa26}鄕\u{fa27}\u{fa28}閒\u{f9dc}\u{fa29}霻"),
        (0x8ff4f5, "靍靑\u{fa2a}\u{fa2b}\u{fa2c}馞髙魲\u{fa2d}黑"),
    ],
    read_only: |code| matches!(code, 0xf9a1..=0xfcfe),
    unwritten: jis_x_0212_code,
};

/// PostgreSQL follows the Unicode Consortium's table, and WHATWG that of Hong Kong.
pub(super) const BIG5: Corrections = Corrections {
    runs: &[
        (0xa145, "•"),
        (0xa14e, "､"),
        (0xa15a, "\u{fffd}"),
        (0xa1c2, "‾\u{fffd}"),
        (0xa1c5, "\u{fffd}"),
        (0xa1e3, "∼"),
        (0xa1f2, "♁☉"),
        (0xa1fe, "\u{fffd}"),
        (0xa240, "\u{fffd}／＼"),
        (0xa244, "¥"),
        (0xa246, "¢£"),
        (0xa2a4, "═╞╪╡"),
        (0xa2cc, "\u{fffd}"),
        (0xa2ce, "\u{fffd}"),
        (0xc6a1, "ヾゝゞ々ぁあぃいぅうぇえぉおかがきぎくぐけげこごさざしじすずせぜそぞただちぢっつづて"),
        (0xc6cb, "でとどなにぬねのはばぱひびぴふぶぷへべぺほぼぽまみむめもゃやゅゆょよらりるれろゎわゐ"),
        (0xc6f5, "ゑをんァアィイゥウェ"),
        (0xc740, "エォオカガキギクグケゲコゴサザシジスズセゼソゾタダチヂッツヅテデトドナニヌネノハバパ"),
        (0xc76a, "ヒビピフブプヘベペホボポマミムメモャヤュユ"),
        (0xc7a1, "ョヨラリルレロヮワヰヱヲンヴヵヶДЕЁЖЗИЙКЛМУФХЦЧШЩЪЫЬЭЮЯабв"),
        (0xc7cb, "гдеёжзийклмнопрстуфхцчшщъыьэюя①②③④⑤⑥⑦⑧⑨⑩⑴⑵⑶⑷⑸⑹⑺⑻⑼⑽"),
        (0xc969, "仝"),
    ],
    read_only: |code| matches!(code, 0xc7fd..=0xc8fe | 0xf9e9..=0xf9eb | 0xf9f9),
    ..NONE
};

/// PostgreSQL 15 has the edition of 2000, and WHATWG that of 2022.
pub(super) const GB18030: Corrections = Corrections {
    runs: &[
        (0xa3a0, "\u{e5e5}"),
        (0xa6d9, "\u{e78d}\u{e78e}\u{e78f}\u{e790}\u{e791}\u{e792}\u{e793}"),
        (0xa6ec, "\u{e794}\u{e795}"),
        (0xa6f3, "\u{e796}"),
        (0xa8bc, "\u{e7c7}"),
        (0xfe59, "\u{e81e}"),
        (0xfe61, "\u{e826}"),
        (0xfe66, "\u{e82b}\u{e82c}"),
        (0xfe6d, "\u{e832}"),
        (0xfe7e, "\u{e843}"),
        (0xfe90, "\u{e854}"),
        (0xfea0, "\u{e864}"),
        (0x8135f437, "ḿ"),
        (0x82359037, "龴龵龶"),
        (0x82359130, "龷龸龹龺龻"),
        (0x84318236, "︐︑︒︓"),
        (0x84318330, "︔︕︖︗︘︙"),
    ],
    ..NONE
};

/// The values of each byte of a character in EUC.
const EUC_BYTES: RangeInclusive<u8> = 0xa1..=0xfe;

fn is_outside_euc(code: u32) -> bool {
    !code.to_be_bytes()[2..].iter().all(|byte| EUC_BYTES.contains(byte))
}

fn jis_x_0212_code(c: char) -> Option<u32> {
    static CODES: LazyLock<Vec<(char, u32)>> = LazyLock::new(|| {
        let all = EUC_BYTES.flat_map(|row| EUC_BYTES.map(move |cell| [0x8f, row, cell]));
        let mut codes = Vec::from_iter(all.filter_map(|bytes| {
            let text = rs::EUC_JP.decode_without_bom_handling_and_without_replacement(&bytes)?;
            Some((text.chars().next()?, code_of(&bytes)))
        }));
        codes.sort_unstable();
        codes
    });
    CODES.binary_search_by_key(&c, |entry| entry.0).ok().map(|at| CODES[at].1)
}

/// The code of at most four bytes.
pub(super) fn code_of(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte))
}

impl Corrections {
    /// The character of a code, unless the table has it right.
    pub fn read(&self, code: u32) -> Option<char> {
        let (first, run) = self.runs.iter().rfind(|run| run.0 <= code)?;
        // Most codes lie far behind their run, and its length in bytes tells that at once.
        let at = Some((code - first) as usize).filter(|at| *at < run.len())?;
        run.chars().nth(at)
    }

    /// The code of a character, given the one that the table has for it.
    pub fn write(&self, c: char, in_table: Option<u32>) -> Option<u32> {
        let in_run = |(first, run): &(u32, &str)| Some(first + run.chars().position(|own| own == c)? as u32);
        in_table
            .filter(|code| !(self.read_only)(*code) && self.read(*code).is_none())
            .or_else(|| self.runs.iter().filter(|_| c != char::REPLACEMENT_CHARACTER).find_map(in_run))
            .or_else(|| (self.unwritten)(c).filter(|code| self.read(*code).is_none()))
    }
}
