//! Binding of select lists and RETURNING: `*` is expanded, and columns are named as PostgreSQL names them.

use isochrone_syntax::compile::check_list;
use isochrone_syntax::parse::tables::NO_COLUMNS;
use isochrone_types::{Error, SqlState, Type};
use sqlparser::ast::{self, SelectItem, SetExpr};

use super::{Binder, Entry, ident, qualified_name};
use crate::expr::{ColId, Expr, Kind, SubKind};

impl Binder<'_> {
    /// Names and expressions of a select list.
    pub(crate) fn select_items(
        &mut self,
        projection: &[SelectItem],
        keep_unknown: bool,
    ) -> Result<Vec<(String, Expr)>, Error> {
        let mut items = Vec::new();
        check_list(projection.len())?;
        for item in projection {
            match item {
                SelectItem::UnnamedExpr(e) if let Some(fields) = self.expanded(e)? => items.extend(fields),
                SelectItem::UnnamedExpr(ast::Expr::Identifier(i)) if i.value == NO_COLUMNS => {}
                SelectItem::ExprWithAlias { alias, .. } if alias.quote_style == Some('\'') => {
                    return Err(Error::syntax(format!("syntax error at or near \"{alias}\"")));
                }
                SelectItem::UnnamedExpr(written) => {
                    let e = self.expr(written)?;
                    let name = output_name(written).unwrap_or_else(|| match &e.kind {
                        Kind::Sub(sub) if matches!(sub.kind, SubKind::Scalar) => {
                            self.cols[sub.cols[0] as usize].name.to_string()
                        }
                        _ => "?column?".to_owned(),
                    });
                    items.push((name, if keep_unknown { e } else { self.known(e)? }));
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    let e = self.expr(expr)?;
                    items.push((ident(alias), if keep_unknown { e } else { self.known(e)? }));
                }
                SelectItem::Wildcard(options) => {
                    plain_wildcard(options)?;
                    let entries: Vec<(String, ColId)> = self
                        .scope()
                        .entries
                        .iter()
                        .filter(|e| e.visible && e.bare)
                        .map(|e| (e.name.to_string(), e.col))
                        .collect();
                    if self.scope().entries.is_empty() && !self.scope().has_from {
                        return Err(Error::syntax("SELECT * with no tables specified is not valid"));
                    }
                    items.extend(entries.into_iter().map(|(n, c)| (n, self.col_expr(c))));
                }
                SelectItem::QualifiedWildcard(kind, options) => {
                    plain_wildcard(options)?;
                    let ast::SelectItemQualifiedWildcardKind::ObjectName(name) = kind else {
                        return Err(Error::unsupported("* of an expression"));
                    };
                    if let Some(fields) = self.variable_fields(name)? {
                        items.extend(fields);
                        continue;
                    }
                    let (schema, q) = qualified_name(name)?;
                    let is_meant = |e: &Entry| {
                        e.qualifier.as_deref() == Some(&*q)
                            && (schema.is_none() || e.schema.as_deref() == schema.as_deref())
                    };
                    let scope = self.scopes.iter().rfind(|s| s.entries.iter().any(is_meant));
                    let entries: Vec<(String, ColId)> = scope
                        .iter()
                        .flat_map(|s| &s.entries)
                        .filter(|e| e.visible && is_meant(e))
                        .map(|e| (e.name.to_string(), e.col))
                        .collect();
                    if scope.is_none() {
                        let error = Error::new(
                            SqlState::UNDEFINED_TABLE,
                            format!("missing FROM-clause entry for table \"{q}\""),
                        );
                        return Err(self.at(error, sqlparser::ast::Spanned::span(name)));
                    }
                    items.extend(entries.into_iter().map(|(n, c)| (n, self.col_expr(c))));
                }
                SelectItem::ExprWithAliases { .. } => return Err(Error::unsupported("several aliases")),
            }
        }
        check_list(items.len())?;
        Ok(items)
    }
}

fn plain_wildcard(o: &ast::WildcardAdditionalOptions) -> Result<(), Error> {
    if o.opt_ilike.is_some()
        || o.opt_exclude.is_some()
        || o.opt_except.is_some()
        || o.opt_replace.is_some()
        || o.opt_rename.is_some()
        || o.opt_alias.is_some()
    {
        return Err(Error::unsupported("options of *"));
    }
    Ok(())
}

/// The name of an expression, unless it is only that of a type: a cast around it counts more then.
fn strong_name(e: &ast::Expr) -> Option<String> {
    match e {
        ast::Expr::Nested(e) | ast::Expr::Collate { expr: e, .. } | ast::Expr::Cast { expr: e, .. } => {
            strong_name(e)
        }
        ast::Expr::Case { else_result, .. } => else_result.as_deref().and_then(strong_name),
        ast::Expr::TypedString(_) | ast::Expr::Interval(_) | ast::Expr::Value(_) => None,
        _ => output_name(e),
    }
}

fn user_type_name(ty: &ast::DataType) -> Option<String> {
    match ty {
        ast::DataType::Custom(name, _) => name.0.last()?.as_ident().map(ident),
        ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => user_type_name(element),
        _ => None,
    }
}

/// The name that PostgreSQL gives an output column without an alias.
fn output_name(e: &ast::Expr) -> Option<String> {
    match e {
        ast::Expr::Identifier(i) => Some(ident(i)),
        ast::Expr::CompoundIdentifier(parts) => parts.last().map(ident),
        ast::Expr::Nested(e) | ast::Expr::Collate { expr: e, .. } => output_name(e),
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain
                .iter()
                .rev()
                .find_map(|a| if let ast::AccessExpr::Dot(e) = a { Some(e) } else { None });
            output_name(field.unwrap_or(root))
        }
        ast::Expr::Tuple(_) => Some("row".to_owned()),
        ast::Expr::Function(f) => super::name_parts(&f.name).ok()?.pop(),
        ast::Expr::Cast { expr, data_type, .. } => strong_name(expr).or_else(|| {
            super::types::data_type(data_type)
                .ok()
                .map(|t| match t.base() {
                    Type::Array(e) => e.name().to_owned(),
                    t => t.name().to_owned(),
                })
                .or_else(|| user_type_name(data_type))
        }),
        ast::Expr::TypedString(t) => super::types::data_type(&t.data_type).ok().map(|t| t.name().to_owned()),
        ast::Expr::Interval(_) => Some("interval".to_owned()),
        ast::Expr::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => Some("overlaps".to_owned()),
        ast::Expr::Case { else_result, .. } => {
            Some(else_result.as_deref().and_then(strong_name).unwrap_or_else(|| "case".to_owned()))
        }
        ast::Expr::Exists { negated: false, .. } => Some("exists".to_owned()),
        ast::Expr::IsNormalized { negated: false, .. } => Some("is_normalized".to_owned()),
        ast::Expr::Array(_) => Some("array".to_owned()),
        ast::Expr::Extract { .. } => Some("extract".to_owned()),
        ast::Expr::Ceil { .. } => Some("ceil".to_owned()),
        ast::Expr::Floor { .. } => Some("floor".to_owned()),
        ast::Expr::Position { .. } => Some("position".to_owned()),
        ast::Expr::Substring { .. } => Some("substring".to_owned()),
        ast::Expr::Overlay { .. } => Some("overlay".to_owned()),
        ast::Expr::AtTimeZone { .. } => Some("timezone".to_owned()),
        ast::Expr::Trim { trim_where, .. } => Some(
            match trim_where {
                None | Some(ast::TrimWhereField::Both) => "btrim",
                Some(ast::TrimWhereField::Leading) => "ltrim",
                Some(ast::TrimWhereField::Trailing) => "rtrim",
            }
            .to_owned(),
        ),
        ast::Expr::Subquery(q) => match q.body.as_ref() {
            SetExpr::Select(s) => match s.projection.first()? {
                SelectItem::UnnamedExpr(e) => output_name(e),
                SelectItem::ExprWithAlias { alias, .. } => Some(ident(alias)),
                _ => None,
            },
            SetExpr::Values(_) => Some("column1".to_owned()),
            _ => None,
        },
        _ => None,
    }
}
