//! Looks up extensions and their functions.

use isochrone_syntax::quote_ident;
use isochrone_types::Type;
use isochrone_types::function::extension_of_operator;

use crate::Names;
use crate::builtin::Entry;
use crate::builtin::extensions::{OIDS, function};
use crate::descriptor::ExtensionDescriptor;

impl Names {
    /// The schema of an extension that was created. Earlier releases let that schema go without it.
    pub fn extension_schema(&self, extension: &str) -> Option<&str> {
        self.snapshot.extension_named(extension).map(|e| &*e.schema).filter(|schema| self.has_schema(schema))
    }

    /// The same, unless it is on the search path.
    pub fn extension_qualifier(&self, extension: &str) -> Option<&str> {
        self.extension_schema(extension).filter(|schema| !self.schemas(true).contains(schema))
    }

    /// The functions of the extensions that were created.
    pub fn extension_functions(&self) -> impl Iterator<Item = (Entry, &ExtensionDescriptor)> {
        let all = OIDS.map_while(function);
        all.filter_map(|f| Some((f, self.snapshot.extensions().find(|e| e.name == f.text("extension"))?)))
    }

    /// The oids of those with this name, in a schema or else on the search path.
    pub fn extension_functions_named(&self, schema: Option<&str>, name: &str) -> Vec<u32> {
        let schemas = schema.map_or_else(|| self.schemas(true), |schema| vec![schema]);
        let named = self.extension_functions().filter(|(f, _)| f.text("proname") == name);
        named.filter(|(_, of)| schemas.contains(&&*of.schema)).map(|(f, _)| f.oid("oid")).collect()
    }

    /// The schema of a built-in function, unless it is on the search path.
    pub fn function_qualifier(&self, function: Entry) -> Option<&str> {
        self.extension_qualifier(function.get("extension")?)
    }

    /// Its name with that schema.
    pub fn function_shown(&self, function: Entry) -> String {
        let schema = self.function_qualifier(function).map(|schema| quote_ident(schema) + ".");
        schema.unwrap_or_default() + function.text("proname")
    }

    /// The same for the built-in operator that these operands choose.
    pub fn operator_shown(&self, symbol: &str, left: Option<Type>, right: Type) -> String {
        match extension_of_operator(symbol, left, right).and_then(|name| self.extension_qualifier(name)) {
            Some(schema) => format!("OPERATOR({}.{symbol})", quote_ident(schema)),
            None => symbol.to_owned(),
        }
    }

    /// The domain that was created with an extension.
    pub fn extension_domain(&self, extension: &ExtensionDescriptor) -> Option<Type> {
        (extension.name == "earthdistance").then(|| self.type_in(&extension.schema, "earth"))?
    }
}
