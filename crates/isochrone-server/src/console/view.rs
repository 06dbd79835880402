//! The parameters of a page's URL. They hold all of its state, so a link shows a colleague the same view.

use url::form_urlencoded;

use super::html::escape;

pub(super) struct View {
    parameters: Vec<(String, String)>,
}

impl View {
    pub fn new(query: Option<String>) -> View {
        View {
            parameters: form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect(),
        }
    }

    /// `None` if it is missing or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|pair| pair.0 == name && !pair.1.is_empty()).map(|pair| &*pair.1)
    }

    fn without<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a (String, String)> {
        self.parameters.iter().filter(move |pair| pair.0 != name && !pair.1.is_empty())
    }

    /// The escaped URL of this view with another value of one parameter. An empty value removes it.
    pub fn with(&self, name: &str, value: &str) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.without(name)).extend_pairs((!value.is_empty()).then_some((name, value)));
        escape(&format!("?{}", query.finish()))
    }

    /// Hidden inputs, with which a form that sets one parameter keeps the others.
    pub fn keep_all_but(&self, name: &str) -> String {
        let input = |(name, value): &(String, String)| {
            format!("<input type='hidden' name='{}' value='{}'>", escape(name), escape(value))
        };
        self.without(name).map(input).collect()
    }
}
