//! Sessions and settings as PostgreSQL's views show them.

use isochrone_base::NodeId;
use isochrone_catalog::settings::Listed;
use isochrone_gateway::sessions;
use isochrone_gateway::sessions::Gathered;

use isochrone_sched::SessionEntry;
use isochrone_types::{Datum, Type, text};

use crate::{Rows, Source};

impl Source<'_> {
    /// The items, after warning the client of the nodes whose items are missing.
    pub(crate) fn warn_of<T>(&self, gathered: Gathered<T>) -> Vec<(NodeId, T)> {
        if let Some(activity) = self.context.catalog.session().and_then(|s| self.db.sessions().get(s.pid)) {
            gathered.warn(&activity);
        }
        gathered.items
    }

    /// The sessions of all nodes.
    pub(crate) async fn sessions(&self) -> impl Iterator<Item = SessionEntry> + use<> {
        self.warn_of(sessions::list(self.db).await).into_iter().map(|(_, entry)| entry)
    }
}

pub(crate) fn pg_settings(s: &Source) -> Rows {
    let row = |setting: Listed| {
        let (min, max) = setting.range.unzip();
        row!(s; name: setting.name, setting: setting.value, unit: setting.unit, vartype: setting.ty,
            category: setting.category, short_desc: setting.description, extra_desc: setting.limitation,
            context: setting.context, source: setting.source, min_val: min, max_val: max,
            enumvals: setting.choices.map(|all| crate::source::array(Type::Text, all.iter().copied())),
            boot_val: setting.default, reset_val: setting.reset_value, pending_restart: false)
    };
    Ok(s.context.catalog.session().into_iter().flat_map(|shared| shared.listed_settings()).map(row).collect())
}

pub(crate) async fn pg_stat_activity(s: &Source<'_>) -> Rows {
    let row = |e: SessionEntry| {
        let user = s.names.snapshot.roles.name(e.role, Some(&e.user));
        if !s.names.sees_sessions_of(e.role) {
            return row!(s; datid: s.names.database_oid(&e.database), datname: &*e.database, pid: e.pid, usename: user,
                usesysid: e.role, application_name: &*e.application, query: "<insufficient privilege>");
        }
        let (wait, at) = (e.wait.map(|(wait, _)| wait.names()), Datum::Timestamptz);
        let address = e
            .client
            .and_then(|c| text::parse_text(&Type::Inet, &c.ip().to_string(), s.context.eval.settings).ok());
        row!(s; datid: s.names.database_oid(&e.database), datname: &*e.database, pid: e.pid, 
            usesysid: e.role,
            usename: user, application_name: &*e.application, client_addr: address,
            client_port: e.client.map(|c| i32::from(c.port())), backend_start: at(e.started),
            xact_start: e.transaction_started.map(at), query_start: e.query_started.map(at),
            state_change: at(e.state_changed), wait_event_type: wait.map(|w| w.0), wait_event: wait.map(|w| w.1),
            state: e.state.name(), query: &*e.query, backend_type: if e.stream.is_some() { "walsender" } else { "client backend" })
    };
    Ok(s.sessions().await.map(row).collect())
}

pub(crate) async fn pg_stat_ssl(s: &Source<'_>) -> Rows {
    Ok(s.sessions().await.map(|e| row!(s; pid: e.pid, ssl: e.encrypted)).collect())
}
