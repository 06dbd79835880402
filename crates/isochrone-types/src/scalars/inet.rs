//! `inet` and `cidr`: an IPv4 or IPv6 address with the length of its network's prefix. What is none is 22P02.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Error, Result};

/// An address and its network.
#[derive(Clone, Copy, Debug)]
pub struct Inet {
    /// IPv4 takes the first four bytes; the others are zero.
    octets: [u8; 16],
    /// Bits of an address: 32 or 128.
    pub(crate) width: u8,
    /// Bits of the network, at most `width`.
    pub(crate) prefix: u8,
    /// A `cidr` has no bit set behind its prefix.
    pub(crate) cidr: bool,
}

impl Inet {
    /// `None` unless there are 4 or 16 bytes that fit the prefix.
    pub fn new(bytes: &[u8], prefix: u8, cidr: bool) -> Option<Inet> {
        let mut octets = [0; 16];
        octets.get_mut(..bytes.len())?.copy_from_slice(bytes);
        let v = Inet { octets, width: bytes.len() as u8 * 8, prefix, cidr };
        (matches!(v.width, 32 | 128) && prefix <= v.width && !(cidr && v.bits() & !v.mask() != 0))
            .then_some(v)
    }

    pub(crate) fn parse(text: &str, cidr: bool) -> Result<Inet> {
        let number = |s: &str| s.parse::<u8>().ok().filter(|_| !s.starts_with('+'));
        let read = || {
            let (address, prefix) = match text.split_once('/') {
                Some((a, p)) => (a, Some(number(p)?)),
                None => (text, None),
            };
            if address.contains(':') {
                return Inet::new(&address.parse::<Ipv6Addr>().ok()?.octets(), prefix.unwrap_or(128), cidr);
            }
            let mut bytes = address.splitn(4, '.').map(number).collect::<Option<Vec<u8>>>()?;
            let given = bytes.len() as u8 * 8;
            // A network without a prefix has that of its class.
            let prefix = prefix.unwrap_or(match bytes[..] {
                _ if !cidr => 32,
                [224] => 4,
                [128..192, ..] => given.max(16),
                [192..224, ..] => given.max(24),
                [240..=255, ..] => 32,
                _ => given,
            });
            bytes.resize(4, 0);
            Inet::new(&bytes, prefix, cidr).filter(|_| cidr || prefix / 8 <= given / 8)
        };
        read().ok_or_else(|| Error::invalid_input(if cidr { "cidr" } else { "inet" }, text))
    }

    /// The address alone.
    pub fn address(&self) -> IpAddr {
        if self.width == 32 { Ipv4Addr::from((self.bits() >> 96) as u32).into() } else { self.octets.into() }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.octets[..usize::from(self.width / 8)]
    }

    /// The address from the highest bit down.
    pub(crate) fn bits(&self) -> u128 {
        u128::from_be_bytes(self.octets)
    }

    pub(crate) fn mask(&self) -> u128 {
        !u128::MAX.unbounded_shr(self.prefix.into())
    }

    /// An `inet` of the same family.
    pub(crate) fn with(&self, bits: u128, prefix: u8) -> Inet {
        Inet {
            octets: (bits & !u128::MAX.unbounded_shr(self.width.into())).to_be_bytes(),
            width: self.width,
            prefix,
            cidr: false,
        }
    }

    pub(crate) fn network(&self) -> Inet {
        Inet { cidr: true, ..self.with(self.bits() & self.mask(), self.prefix) }
    }

    /// Is the other network inside this one, or equal to it?
    pub(crate) fn contains(&self, other: &Inet) -> bool {
        self.width == other.width
            && self.prefix <= other.prefix
            && (self.bits() ^ other.bits()) & self.mask() == 0
    }

    /// What order and equality go by.
    pub(crate) fn rank(&self) -> (u8, u128, u8, u128) {
        (self.width, self.bits() & self.mask(), self.prefix, self.bits())
    }

    /// A network without the bytes, or the groups of IPv6, that are behind its prefix.
    pub(crate) fn abbreviated(&self) -> String {
        let (used, prefix) = (usize::from(self.prefix.div_ceil(8)), self.prefix);
        let dotted = |bytes: &[u8]| Vec::from_iter(bytes.iter().map(u8::to_string)).join(".");
        if self.width == 32 {
            return format!("{}/{prefix}", dotted(&self.octets[..used.max(1)]));
        }
        let groups = &Ipv6Addr::from(self.octets).segments()[..used.div_ceil(2).max(2)];
        let hex = |groups: &[u16]| Vec::from_iter(groups.iter().map(|n| format!("{n:x}"))).join(":");
        // The first of the longest runs of zeros is left out.
        let runs =
            (0..groups.len()).rev().map(|at| (at, groups[at..].iter().take_while(|n| **n == 0).count()));
        match runs.max_by_key(|run| run.1).unwrap_or_default() {
            (_, 0) => format!("{}/{prefix}", hex(groups)),
            (0, 5) if groups.len() > 6 && groups[5] == 0xffff => {
                format!("::ffff:{}/{prefix}", dotted(&self.octets[12..used.max(14)]))
            }
            (0, 6) if groups.len() > 6 => format!("::{}/{prefix}", dotted(&self.octets[12..used.max(14)])),
            (at, zeros) => format!("{}::{}/{prefix}", hex(&groups[..at]), hex(&groups[at + zeros..])),
        }
    }

    pub(crate) fn host(&self) -> String {
        match u32::try_from(self.bits()) {
            Ok(v4 @ 0x1_0000..) => format!("::{}", Ipv4Addr::from(v4)),
            _ => self.address().to_string(),
        }
    }
}

impl fmt::Display for Inet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host())?;
        if self.cidr || self.prefix < self.width { write!(f, "/{}", self.prefix) } else { Ok(()) }
    }
}
