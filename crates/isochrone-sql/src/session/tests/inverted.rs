//! GIN indexes find what a scan of the table finds, and read little for it.

use super::*;

fn document(random: &SplitMix64, depth: u64) -> String {
    let members = |keyed: bool| {
        let member = |_| {
            format!(
                "{}{}",
                if keyed { ["\"a\": ", "\"b\": ", "\"1.0\": "][random.below(3) as usize] } else { "" },
                document(random, depth - 1)
            )
        };
        (0..random.below(3)).map(member).collect::<Vec<_>>().join(", ")
    };
    match random.below(1 + 2 * depth) {
        0 => ["1", "1.0", "10", "0", "-0.0", "\"a\"", "\"1.0\"", "null", "true"][random.below(9) as usize]
            .to_owned(),
        1 | 3 => format!("[{}]", members(false)),
        _ => format!("{{{}}}", members(true)),
    }
}

#[tokio::test]
async fn an_index_finds_what_a_scan_finds() {
    let (mut c, random) = (Client::new(&database()).await, SplitMix64::new(5));
    let json = || format!("'{}'", document(&random, 3));
    let array = || {
        format!(
            "'{{{}}}'",
            Vec::from_iter(
                (0..random.below(4)).map(|_| ["1", "1.0", "2", "3", "null"][random.below(5) as usize])
            )
            .join(",")
        )
    };
    c.ok("create table t (k serial primary key, j jsonb, p jsonb, a numeric[]); create index on t using gin (j, a); insert into t default values").await;
    for _ in 0..100 {
        c.ok(&format!("insert into t (j, p, a) values ({}, {}, {})", json(), json(), array())).await;
    }
    c.ok("create index on t using gin (p jsonb_path_ops)").await;
    c.ok("begin; create index on t using gin ((p -> 'a')) where k > 9; commit").await;
    for round in 0..25 {
        let (j, a) = (json(), array());
        c.ok(&format!("update t set j = p, p = {j}, a = {a}, k = k + {round} % 2 * 1000 where k % 25 = {round}; delete from t where k = 50 + {round}")).await;
        for condition in [
            "j @> J",
            "J <@ p",
            "p -> 'a' @> J and k > 9",
            "j ? 'a'",
            "j ?| '{b,1.0,null}'",
            "j ?& '{a,b,null}'",
            "a @> A",
            "a <@ A",
            "A && a and j @> J",
        ] {
            let condition = condition.replace('J', &j).replace('A', &a);
            let by_index = format!("select k from t where {condition} order by k + 0");
            assert!(round > 0 || c.run(&format!("explain {by_index}")).await.contains("_idx"), "{condition}");
            assert_eq!(
                c.rows(&by_index).await,
                c.rows(&format!("select k from t where ({condition})::int = 1")).await,
                "{condition}"
            );
        }
    }
    let join = "select count(*) from t x join t y on (y.j @> x.p)";
    assert_eq!(c.rows(join).await, c.rows(&format!("{join}::int = 1")).await);
}

#[tokio::test]
async fn a_rare_term_beside_a_frequent_one_reads_little() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t as select jsonb_build_object('all', 1, 'n', g % 600) as j from generate_series(1, 6000) g; create index on t using gin (j)").await;
    let plan = c.run(r#"explain analyze select * from t where j @> '{"all": 1, "n": 7}'"#).await;
    let read: Vec<u32> = plan
        .lines()
        .find(|l| l.contains("index entries"))
        .expect(&plan)
        .split(' ')
        .filter_map(|w| w.parse().ok())
        .collect();
    assert!(read[0] < 90 && read[1] == 10, "{plan}");
}
