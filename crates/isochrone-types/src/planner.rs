//! The settings that steer the planner. None of them changes what a statement answers.

/// A rewrite that `disabled_planner_rules` can turn off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Constants in conditions are computed, and so are tests of parameters.
    FoldConstants,
    /// NOT moves down to comparisons, and what all branches of an OR share moves out of it.
    SimplifyConditions,
    /// A WITH query that is read once is planned where it is read.
    InlineWith,
    /// A simple SQL function is replaced by its body.
    InlineFunctions,
    /// The tables of a view or subquery join those of the query around it.
    MergeSubqueries,
    /// `a = b AND b = c` gives `a = c`.
    DeriveEqualities,
    /// Conditions move below projections, groups, windows and set operations.
    PushConditions,
    /// A limit moves below left joins, ranking windows and UNION ALL.
    PushLimits,
    /// An outer join becomes an inner join or an anti join where a condition allows it.
    ReduceOuterJoins,
    /// Left joins take part in the choice of the join order.
    ReorderOuterJoins,
    /// IN, ANY and EXISTS become joins.
    JoinSubqueries,
    /// The value of a subquery is computed first, so that it can be a key.
    SubqueryKeys,
    /// MIN and MAX read the ends of indexes.
    MinMax,
    /// Columns and aggregates that nothing uses are not computed.
    DropColumns,
    /// A left join that adds neither rows nor used columns is left out.
    DropJoins,
}

impl Rule {
    /// Each with its name in the setting.
    pub const ALL: [(Rule, &str); 15] = [
        (Rule::FoldConstants, "fold_constants"),
        (Rule::SimplifyConditions, "simplify_conditions"),
        (Rule::InlineWith, "inline_with"),
        (Rule::InlineFunctions, "inline_functions"),
        (Rule::MergeSubqueries, "merge_subqueries"),
        (Rule::DeriveEqualities, "derive_equalities"),
        (Rule::PushConditions, "push_conditions"),
        (Rule::PushLimits, "push_limits"),
        (Rule::ReduceOuterJoins, "reduce_outer_joins"),
        (Rule::ReorderOuterJoins, "reorder_outer_joins"),
        (Rule::JoinSubqueries, "join_subqueries"),
        (Rule::SubqueryKeys, "subquery_keys"),
        (Rule::MinMax, "min_max"),
        (Rule::DropColumns, "drop_columns"),
        (Rule::DropJoins, "drop_joins"),
    ];

    /// The rules in a list of names, one bit for each. `None` if a name is unknown.
    pub fn parse_list(list: &str) -> Option<u32> {
        let bits = |name: &str| match Rule::ALL.iter().find(|(_, own)| name.eq_ignore_ascii_case(own)) {
            Some((rule, _)) => Some(1 << *rule as u32),
            None => name.eq_ignore_ascii_case("all").then_some(u32::MAX),
        };
        let mut names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.try_fold(0, |all, name| Some(all | bits(name)?))
    }
}

/// An operator that a setting can discourage. It is still used where there is no other way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    /// Reading a whole table.
    SeqScan,
    /// Reading through an index.
    IndexScan,
    /// Reading an index without its table.
    IndexOnlyScan,
    /// Collecting the keys of rows from indexes, and then reading the rows.
    BitmapScan,
    /// Looking up or scanning the inner side of a join for each outer row.
    NestLoop,
    /// Joining by a hash table.
    HashJoin,
    /// Grouping rows that come in no order.
    HashAggregate,
    /// Sorting rows that come in no order.
    Sort,
    /// Sorting rows that come in the order of the first keys.
    IncrementalSort,
    /// Remembering the answers of a correlated subquery.
    Memoize,
    /// Keeping the table of a correlated subquery in a hash table.
    Material,
}

impl Method {
    /// Each with its setting.
    pub const ALL: [(Method, &str); 11] = [
        (Method::SeqScan, "enable_seqscan"),
        (Method::IndexScan, "enable_indexscan"),
        (Method::IndexOnlyScan, "enable_indexonlyscan"),
        (Method::BitmapScan, "enable_bitmapscan"),
        (Method::NestLoop, "enable_nestloop"),
        (Method::HashJoin, "enable_hashjoin"),
        (Method::HashAggregate, "enable_hashagg"),
        (Method::Sort, "enable_sort"),
        (Method::IncrementalSort, "enable_incremental_sort"),
        (Method::Memoize, "enable_memoize"),
        (Method::Material, "enable_material"),
    ];
}

/// `plan_cache_mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PlanCacheMode {
    /// A plan is shared by the parameter values that it suits.
    #[default]
    Auto,
    /// One plan serves all values.
    Generic,
    /// A plan that depends on its values is made for each execution.
    Custom,
}

/// What a session has chosen. By default everything is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PlannerSettings {
    rules_off: u32,
    methods_off: u32,
    /// When a statement is planned for the values of its parameters.
    pub cache_mode: PlanCacheMode,
}

impl PlannerSettings {
    /// From the values of the settings, which have been checked.
    pub fn read(get: impl Fn(&str) -> String) -> PlannerSettings {
        let off = Method::ALL.iter().filter(|(_, name)| get(name) == "off");
        PlannerSettings {
            rules_off: Rule::parse_list(&get("disabled_planner_rules")).unwrap_or(0),
            methods_off: off.map(|(method, _)| 1 << *method as u32).sum(),
            cache_mode: match &*get("plan_cache_mode") {
                "force_generic_plan" => PlanCacheMode::Generic,
                "force_custom_plan" => PlanCacheMode::Custom,
                _ => PlanCacheMode::Auto,
            },
        }
    }

    /// Is the rule on?
    pub fn applies(self, rule: Rule) -> bool {
        self.rules_off & (1 << rule as u32) == 0
    }

    /// Is the method on?
    pub fn allows(self, method: Method) -> bool {
        self.methods_off & (1 << method as u32) == 0
    }

    /// Sessions can share plans only if this is equal.
    pub fn fingerprint(self) -> u64 {
        u64::from(self.rules_off) << 32 | u64::from(self.methods_off)
    }
}
