//! The keywords of PostgreSQL 15, and where each may be used as a name.
//!
//! The words of our own statements are not keywords, so they take no name away from users.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

/// What a keyword can name without quotes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Category {
    /// Anything.
    Unreserved,
    /// Anything but a type or a function.
    ColumnName,
    /// A type or a function.
    TypeOrFunctionName,
    /// Nothing but a column after AS or a dot.
    Reserved,
}

/// A word that the grammar knows.
#[derive(Debug)]
pub struct Keyword {
    /// The word in lower case.
    pub word: &'static str,
    /// What it can name.
    pub category: Category,
    /// Whether it can name an output column without AS.
    pub is_bare_label: bool,
}

const KEYWORD_BYTES_MAX: usize = "current_timestamp".len();

static KEYWORDS: LazyLock<FxHashMap<&[u8], Keyword>> = LazyLock::new(|| {
    let lists = [
        (UNRESERVED, Category::Unreserved),
        (COLUMN_NAMES, Category::ColumnName),
        (TYPE_OR_FUNCTION_NAMES, Category::TypeOrFunctionName),
        (RESERVED, Category::Reserved),
    ];
    let need_as = Vec::from_iter(NEED_AS.split(' '));
    let mut all = FxHashMap::default();
    for (words, category) in lists {
        for word in words.split(' ') {
            all.insert(word.as_bytes(), Keyword { word, category, is_bare_label: !need_as.contains(&word) });
        }
    }
    all
});

/// The keyword with this spelling, in any case.
pub fn find(word: &str) -> Option<&'static Keyword> {
    let mut buffer = [0; KEYWORD_BYTES_MAX];
    let lower = buffer.get_mut(..word.len())?;
    lower.iter_mut().zip(word.bytes()).for_each(|(to, from)| *to = from.to_ascii_lowercase());
    KEYWORDS.get(&*lower)
}

const RESERVED: &str = "\
    all analyse analyze and any array as asc asymmetric both case cast check collate column constraint \
    create current_catalog current_date current_role current_time current_timestamp current_user default \
    deferrable desc distinct do else end except false fetch for foreign from grant group having in \
    initially intersect into lateral leading limit localtime localtimestamp not null offset on only or \
    order placing primary references returning select session_user some symmetric table then to trailing \
    true union unique user using variadic when where window with";

const TYPE_OR_FUNCTION_NAMES: &str = "\
    authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull \
    join left like natural notnull outer overlaps right similar tablesample verbose";

const COLUMN_NAMES: &str = "\
    between bigint bit boolean char character coalesce dec decimal exists extract float greatest grouping \
    inout int integer interval least national nchar none normalize nullif numeric out overlay position \
    precision real row setof smallint substring time timestamp treat trim values varchar xmlattributes \
    xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

const UNRESERVED: &str = "\
    abort absolute access action add admin after aggregate also alter always asensitive assertion \
    assignment at atomic attach attribute backward before begin breadth by cache call called cascade \
    cascaded catalog chain characteristics checkpoint class close cluster columns comment comments commit \
    committed compression configuration conflict connection constraints content continue conversion copy \
    cost csv cube current cursor cycle data database day deallocate declare defaults deferred definer \
    delete delimiter delimiters depends depth detach dictionary disable discard document domain double \
    drop each enable encoding encrypted enum escape event exclude excluding exclusive execute explain \
    expression extension external family filter finalize first following force forward function functions \
    generated global granted groups handler header hold hour identity if immediate immutable implicit \
    import include including increment index indexes inherit inherits inline input insensitive insert \
    instead invoker isolation key label language large last leakproof level listen load local location \
    lock locked logged mapping match matched materialized maxvalue merge method minute minvalue mode month \
    move name names new next nfc nfd nfkc nfkd no normalized nothing notify nowait nulls object of off \
    oids old operator option options ordinality others over overriding owned owner parallel parameter \
    parser partial partition passing password plans policy preceding prepare prepared preserve prior \
    privileges procedural procedure procedures program publication quote range read reassign recheck \
    recursive ref referencing refresh reindex relative release rename repeatable replace replica reset \
    restart restrict return returns revoke role rollback rollup routine routines rows rule savepoint \
    schema schemas scroll search second security sequence sequences serializable server session set sets \
    share show simple skip snapshot sql stable standalone start statement statistics stdin stdout storage \
    stored strict strip subscription support sysid system tables tablespace temp template temporary text \
    ties transaction transform trigger truncate trusted type types uescape unbounded uncommitted \
    unencrypted unknown unlisten unlogged until update vacuum valid validate validator value varying \
    version view views volatile whitespace within without work wrapper write xml year yes zone";

const NEED_AS: &str = "\
    array as char character create day except fetch filter for from grant group having hour intersect into \
    isnull limit minute month notnull offset on order over overlaps precision returning second to union \
    varying where window with within without year";
