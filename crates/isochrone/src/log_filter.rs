//! Reads the log filter in `ISOCHRONE_LOG`.
//!
//! A log line's target is the path of its module. Aliases keep a filter working that names a module by its
//! path in an earlier release.

use tracing_subscriber::EnvFilter;

/// Each alias, and the module that it stands for.
const ALIASES: &[(&str, &str)] = &[
    ("isochrone_catalog", "isochrone_gateway"),
    ("isochrone_catalog::statistics::stored", "isochrone_gateway::statistics"),
    ("isochrone_ddl::backfill", "isochrone_ddl::indexes::backfill"),
    ("isochrone_server::cluster", "isochrone_node::cluster"),
    ("isochrone_server::cluster::duties", "isochrone_node::cluster::background"),
    ("isochrone_server::file_budget", "isochrone_host::file_budget"),
    ("isochrone_server::gc", "isochrone_node::gc"),
    ("isochrone_server::machine", "isochrone_node::machine"),
    ("isochrone_server::memory", "isochrone_host::memory"),
    ("isochrone_server::node", "isochrone_node::node"),
    ("isochrone_server::quarantine", "isochrone_node::quarantine"),
    ("isochrone_server::running", "isochrone_host::running"),
    ("isochrone_server::services", "isochrone_node::services"),
    ("isochrone_sql::catalog", "isochrone_gateway"),
    ("isochrone_sql::ddl", "isochrone_ddl"),
    ("isochrone_sql::ddl::backfill", "isochrone_ddl::indexes::backfill"),
    ("isochrone_sql::ddl::builds", "isochrone_sql::session::ddl::online_index"),
    ("isochrone_sql::log", "isochrone_jobs"),
    ("isochrone_sql::log", "isochrone_log"),
    ("isochrone_sql::log::subscription", "isochrone_sql::subscription"),
    ("isochrone_sql::notify", "isochrone_gateway::notify"),
    ("isochrone_sql::session::database", "isochrone_sql::session::frontend"),
    ("isochrone_sql::session::migration", "isochrone_sql::session::ddl::migration"),
    ("isochrone_sql::session::online_index", "isochrone_sql::session::ddl::online_index"),
    ("isochrone_sql::session::sampling", "isochrone_sql::session::plan::sampling"),
];

/// The filter, if the variable is set and valid.
pub fn from_env() -> Option<EnvFilter> {
    EnvFilter::builder().parse(expand(&std::env::var("ISOCHRONE_LOG").ok()?, ALIASES)).ok()
}

/// Adds a directive for each module whose alias the filter selects.
fn expand(filter: &str, aliases: &[(&str, &str)]) -> String {
    let mut directives: Vec<_> =
        filter.split(',').map(|text| text.split_at(text.find(['[', '=']).unwrap_or(text.len()))).collect();
    // Of two directives for one target the later wins, so the more specific ones go last.
    directives.sort_by_key(|(target, _)| target.len());
    let mut expanded = String::new();
    for (target, level) in directives {
        for (alias, module) in aliases {
            if let Some(below) = target.strip_prefix(alias) {
                expanded += &format!("{module}{below}{level},");
            } else if alias.starts_with(target) && !module.starts_with(target) {
                expanded += &format!("{module}{level},");
            }
        }
    }
    expanded + filter
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_directive_for_an_alias_applies_to_its_module() {
        let expand = |filter| super::expand(filter, &[("x_a::m", "x_b::m")]);
        for unchanged in ["", "debug", "warn,x=debug", "x_a::other=off"] {
            assert_eq!(expand(unchanged), unchanged);
        }
        assert_eq!(expand("x_a::m::n"), "x_b::m::n,x_a::m::n");
        assert_eq!(expand("x_a::m=off,x_a=info"), "x_b::m=info,x_b::m=off,x_a::m=off,x_a=info");
    }
}
