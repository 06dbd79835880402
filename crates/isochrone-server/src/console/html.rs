//! The frame of the console's pages. All content is one line, as an event needs it.

use axum::response::Html;

use super::view::View;

/// The path without its slash and the name of each page that needs no majority and no session.
pub(super) const MONITORING_PAGES: [(&str, &str); 2] = [("", "Overview"), ("timeline", "Events")];
/// The same for the pages that run SQL.
pub(super) const SQL_PAGES: [(&str, &str); 8] = [
    ("statements", "Statements"),
    ("sessions", "Sessions"),
    ("tables", "Tables"),
    ("jobs", "Jobs"),
    ("slots", "Slots"),
    ("commits", "Commits"),
    ("topics", "Topics"),
    ("etcd", "etcd"),
];

pub(super) fn page(path: &str, view: &View, main: &str) -> Html<String> {
    let link = |(to, name): &(&str, &str)| match *to == path {
        true => format!("<strong>{name}</strong>"),
        false => format!("<a href='./{to}'>{name}</a>"),
    };
    Html(format!(
        "{}<header><h1>Isochrone</h1><nav>{}</nav><form role='search'>{}<input type='search' name='search' \
         value='{}' placeholder='Search this page' aria-label='Search the tables of this page'></form></header>\
         <p id='lost' hidden>This node does not answer. What is shown may be old.</p>\
         <main id='cluster'>{main}</main>{}</html>\n",
        include_str!("head.html"),
        String::from_iter(MONITORING_PAGES.iter().chain(&SQL_PAGES).map(link)),
        view.keep_all_but("search"),
        escape(view.get("search").unwrap_or_default()),
        if path.is_empty() { concat!("<script>", include_str!("live.js"), "</script>") } else { "" },
    ))
}

/// A part of a page, to which a link can lead.
pub(super) fn part(id: &str, content: &str) -> String {
    if content.is_empty() { String::new() } else { format!("<div id='{id}' class='part'>{content}</div>") }
}

/// For text and for attributes in single quotes.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&#39;").replace(['\n', '\r'], " ")
}
