//! Takes the flags of `isochrone start` that the command line lacks from the environment.
//!
//! An empty variable counts as unset, and so does `false` for a switch. clap's own support would let both
//! conflict with other flags.

use std::ffi::OsString;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

const PASSWORD: &str = "ISOCHRONE_INITIAL_PASSWORD";
const PASSWORD_BYTES_MAX: u64 = 1_024;

fn variable_for(flag: &str) -> String {
    // ISOCHRONE_CERTS is what tools log in with, which need not be this node's directory.
    let name = if flag == "certs" { "node-certs" } else { flag };
    format!("ISOCHRONE_{}", name.to_uppercase().replace('-', "_"))
}

fn value_of(variable: &str) -> Option<OsString> {
    std::env::var_os(variable).filter(|value| !value.is_empty())
}

/// A manifest writes `zone=$(ZONE)`, and cannot leave that out where machines have no zone.
fn without_empty_tiers(locality: OsString) -> OsString {
    let Some(text) = locality.to_str() else { return locality };
    let (empty, named): (Vec<_>, Vec<_>) =
        text.split(',').partition(|tier| matches!(tier.split_once('='), Some((_, ""))));
    for tier in empty {
        eprintln!("isochrone: warning: \"{tier}\" in ISOCHRONE_LOCALITY has no value, and is ignored");
    }
    named.join(",").into()
}

/// The arguments of the process, and for `start` those that the environment adds.
pub fn arguments(cli: &clap::Command) -> Result<Vec<OsString>> {
    let mut all = Vec::from_iter(std::env::args_os());
    let Some(start) = cli.find_subcommand("start").filter(|_| all.get(1).is_some_and(|word| word == "start"))
    else {
        return Ok(all);
    };
    for argument in start.get_arguments().filter(|a| !a.is_hide_set() && a.get_env().is_none()) {
        let Some(name) = argument.get_long() else { continue };
        let (flag, variable) = (format!("--{name}"), variable_for(name));
        let is_given = all.iter().any(|word| word.to_string_lossy().split('=').next() == Some(&flag));
        let Some(value) = value_of(&variable).filter(|_| !is_given) else { continue };
        if argument.get_action().takes_values() {
            let value = if name == "locality" { without_empty_tiers(value) } else { value };
            all.push(OsString::from_iter([format!("{flag}=").into(), value]));
            continue;
        }
        match &*value.to_string_lossy().to_lowercase() {
            "true" | "1" => all.push(flag.into()),
            "false" | "0" => {}
            _ => bail!("{variable}: expected true or false"),
        }
    }
    Ok(all)
}

/// From the file without its last line break, or else from the environment.
pub fn initial_password(file: Option<&Path>) -> Result<Option<String>> {
    let Some(path) = file else {
        let text = value_of(PASSWORD).map(|value| value.into_string().ok());
        return text.map(|text| text.with_context(|| format!("{PASSWORD} is not UTF-8"))).transpose();
    };
    let mut text = String::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(PASSWORD_BYTES_MAX + 1).read_to_string(&mut text))
        .with_context(|| format!("cannot read --initial-password-file {}", path.display()))?;
    ensure!(
        text.len() as u64 <= PASSWORD_BYTES_MAX,
        "{} has more than {PASSWORD_BYTES_MAX} bytes",
        path.display()
    );
    Ok(Some(text.trim_end_matches(['\n', '\r']).to_owned()))
}
