-- The twelve consistency conditions of TPC-C (clause 3.3.2), and one for the stock. Prints a line for each that does not hold.
-- The database must be at rest. Outer joins and unions make a missing row a fault too.
WITH
  orders_of_district AS (SELECT o_w_id, o_d_id, max(o_id) AS last, count(*) AS n, sum(o_ol_cnt) AS lines FROM orders GROUP BY 1, 2),
  new_of_district AS (SELECT no_w_id, no_d_id, min(no_o_id) AS first, max(no_o_id) AS last, count(*) AS n FROM new_order GROUP BY 1, 2),
  lines_of_order AS (
    SELECT ol_w_id, ol_d_id, ol_o_id, count(*) AS n, count(ol_delivery_d) AS delivered,
      sum(CASE WHEN ol_delivery_d IS NULL THEN 0 ELSE ol_amount END) AS amount
    FROM order_line GROUP BY 1, 2, 3),
  order_with_lines AS (SELECT * FROM orders FULL JOIN lines_of_order ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id),
  paid_to_district AS (SELECT h_w_id, h_d_id, sum(h_amount) AS amount FROM history GROUP BY 1, 2),
  account AS (
    SELECT sum(balance) AS balance, sum(ytd) AS ytd, sum(paid) AS paid, sum(bought) AS bought
    FROM (SELECT c_w_id, c_d_id, c_id, c_balance, c_ytd_payment, 0.0, 0.0 FROM customer
      UNION ALL SELECT h_c_w_id, h_c_d_id, h_c_id, 0, 0, h_amount, 0 FROM history
      UNION ALL SELECT o_w_id, o_d_id, o_c_id, 0, 0, 0, amount FROM order_with_lines) entry (w, d, c, balance, ytd, paid, bought)
    GROUP BY w, d, c),
  result (number, condition, faults) AS (
    SELECT 1, 'w_ytd is the sum of d_ytd', count(*)
    FROM warehouse FULL JOIN (SELECT d_w_id, sum(d_ytd) AS ytd FROM district GROUP BY 1) d ON d_w_id = w_id
    WHERE w_ytd IS DISTINCT FROM ytd
    UNION ALL
    SELECT 2, 'd_next_o_id follows the last order and the last new order', count(*)
    FROM district LEFT JOIN orders_of_district o ON o_w_id = d_w_id AND o_d_id = d_id
      LEFT JOIN new_of_district n ON no_w_id = d_w_id AND no_d_id = d_id
    WHERE d_next_o_id - 1 IS DISTINCT FROM o.last OR d_next_o_id - 1 <> n.last
    UNION ALL
    SELECT 3, 'new orders have no gaps', count(*) FROM new_of_district WHERE last - first + 1 <> n
    UNION ALL
    SELECT 4, 'a district has the lines that its orders count', count(*)
    FROM orders_of_district o FULL JOIN (SELECT ol_w_id, ol_d_id, sum(n) AS n FROM lines_of_order GROUP BY 1, 2) l
      ON ol_w_id = o_w_id AND ol_d_id = o_d_id
    WHERE lines IS DISTINCT FROM l.n
    UNION ALL
    SELECT 5, 'an order is new exactly if it has no carrier', count(*)
    FROM orders FULL JOIN new_order ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id
    WHERE o_id IS NULL OR (o_carrier_id IS NULL) = (no_o_id IS NULL)
    UNION ALL
    SELECT 6, 'an order has o_ol_cnt lines', count(*) FROM order_with_lines WHERE o_ol_cnt IS DISTINCT FROM n
    UNION ALL
    SELECT 7, 'a line is delivered exactly if its order has a carrier', count(*)
    FROM order_with_lines WHERE delivered <> CASE WHEN o_carrier_id IS NULL THEN 0 ELSE n END
    UNION ALL
    SELECT 8, 'w_ytd is the sum of its history', count(*)
    FROM warehouse FULL JOIN (SELECT h_w_id, sum(amount) AS amount FROM paid_to_district GROUP BY 1) h ON h_w_id = w_id
    WHERE w_ytd IS DISTINCT FROM amount
    UNION ALL
    SELECT 9, 'd_ytd is the sum of its history', count(*)
    FROM district FULL JOIN paid_to_district ON h_w_id = d_w_id AND h_d_id = d_id WHERE d_ytd IS DISTINCT FROM amount
    UNION ALL
    SELECT 10, 'c_balance is what was delivered less what was paid', count(*) FROM account WHERE balance <> bought - paid
    UNION ALL
    -- The specification's difference of 2,100 holds until the first delivery. Each delivery adds one.
    SELECT 11, 'orders exceed new orders by those delivered', count(*)
    FROM (SELECT c_w_id, c_d_id, sum(c_delivery_cnt) AS deliveries FROM customer GROUP BY 1, 2) c
      LEFT JOIN orders_of_district o ON o_w_id = c_w_id AND o_d_id = c_d_id
      LEFT JOIN new_of_district n ON no_w_id = c_w_id AND no_d_id = c_d_id
    WHERE o.n - coalesce(n.n, 0) IS DISTINCT FROM :delivered + deliveries
    UNION ALL
    SELECT 12, 'c_balance and c_ytd_payment add up to what was delivered', count(*) FROM account WHERE balance + ytd <> bought
    UNION ALL
    SELECT 13, 'the stock counts the lines ordered since the load', count(*)
    FROM (SELECT * FROM stock WHERE s_ytd <> 0 OR s_order_cnt <> 0 OR s_remote_cnt <> 0) s FULL JOIN (
      SELECT ol_supply_w_id, ol_i_id, sum(ol_quantity) AS quantity, count(*) AS n, sum((ol_supply_w_id <> ol_w_id)::int) AS remote
      FROM order_line WHERE ol_o_id > :customers GROUP BY 1, 2) l ON ol_supply_w_id = s_w_id AND ol_i_id = s_i_id
    WHERE (s_ytd = quantity AND s_order_cnt = n AND s_remote_cnt = remote) IS NOT TRUE)
SELECT 'condition ' || number || ' (' || condition || '), faults: ' || faults FROM result WHERE faults > 0 ORDER BY number;
