-- The statements that shapes.py times, on the tables of shapes_schema.sql. Each has one right answer.
-- :name is a constant in the text, and $name is a bound parameter. Both are drawn anew for each run,
-- by draw() in shapes.py. A digit at the end of a name gives another value of the same kind.

---- Look-ups

-- shape: point
SELECT * FROM sale WHERE id = :sale;
-- shape: point_bound
SELECT * FROM sale WHERE id = $sale;
-- shape: point_unique_text
SELECT * FROM buyer WHERE email = $email LIMIT 1;
-- shape: point_uuid
SELECT * FROM buyer WHERE token = :token;
-- shape: point_expression
SELECT * FROM buyer WHERE lower(email) = lower($email);
-- shape: point_wider_type
SELECT * FROM sale WHERE buyer = $buyer::bigint;
-- shape: point_for_update
SELECT * FROM sale WHERE id = :sale FOR UPDATE;
-- shape: point_json
SELECT * FROM product WHERE attributes @> jsonb_build_object('model', :product);

---- Constants and conditions

-- shape: fold_arithmetic
SELECT * FROM sale WHERE 1 = 1 AND (id = :sale + 1 OR 1 = 0);
-- shape: fold_false
SELECT * FROM sale WHERE note = 'x' AND 1 = 0;
-- shape: fold_optional
SELECT * FROM sale WHERE (:buyer IS NULL OR buyer = :buyer) AND (NULL IS NULL OR agent = NULL);
-- shape: fold_optional_bound
SELECT * FROM sale WHERE ($buyer::int IS NULL OR buyer = $buyer) AND ($null::int IS NULL OR agent = $null);
-- shape: fold_coalesce
SELECT * FROM sale WHERE buyer = coalesce($buyer, buyer);
-- shape: fold_case
SELECT * FROM sale WHERE CASE WHEN $buyer > 0 THEN buyer = $buyer ELSE true END;
-- shape: fold_negation
SELECT * FROM sale WHERE NOT (id < :sale OR id > :sale + 10);
-- shape: fold_common_term
SELECT * FROM sale WHERE (buyer = :buyer AND note IS NULL) OR (buyer = :buyer AND total > 100);

---- Key spans

-- shape: span_time
SELECT * FROM sale WHERE placed >= :time AND placed < :time::timestamptz + interval '10 minutes';
-- shape: span_date
SELECT count(*) FROM sale WHERE placed >= :time::date AND placed < :time::date + interval '1 hour';
-- shape: span_now
SELECT * FROM sale WHERE placed > now() + interval '1 day';
-- shape: span_prefix
SELECT * FROM buyer WHERE name LIKE :prefix AND deleted IS NULL;
-- shape: span_prefix_bound
SELECT * FROM buyer WHERE name LIKE $prefix AND deleted IS NULL ORDER BY name, id LIMIT 10;
-- shape: span_null
SELECT * FROM sale WHERE agent IS NULL;
-- shape: span_value_or_null
SELECT * FROM sale WHERE agent = :buyer OR agent IS NULL;
-- shape: span_or_one_index
SELECT * FROM sale WHERE id < 5 OR id = :sale OR id BETWEEN :sale2 AND :sale2 + 5;
-- shape: span_or_two_indexes
SELECT * FROM sale WHERE buyer = :buyer OR agent = :buyer2;
-- shape: span_or_ordered
SELECT * FROM sale WHERE buyer = $buyer OR agent = $buyer OR id = $sale ORDER BY placed DESC, id LIMIT 10;
-- shape: span_list_and_range
SELECT * FROM sale WHERE state IN ('paid', 'open') AND total BETWEEN :total AND :total + 2;
-- shape: span_skip_column
SELECT * FROM sale WHERE total = :total;
-- shape: span_subquery
SELECT * FROM sale WHERE buyer = (SELECT id FROM buyer WHERE email = :email);
-- shape: span_subquery_range
SELECT * FROM sale WHERE id > (SELECT max(id) - 10 FROM sale);
-- shape: span_stable_function
SELECT * FROM sale WHERE buyer = buyer_of(:email);
-- shape: span_setting
SELECT * FROM sale WHERE buyer = current_setting('app.buyer')::int;

---- Batches

-- shape: batch_list
SELECT * FROM sale WHERE id IN (:sale_list);
-- shape: batch_children
SELECT * FROM item WHERE sale IN (:sale_list) ORDER BY sale, line;
-- shape: batch_array
SELECT * FROM sale WHERE id = ANY ($sale_array);
-- shape: batch_array_subquery
SELECT * FROM sale WHERE buyer = ANY (ARRAY(SELECT id FROM buyer WHERE referrer = :referrer));
-- shape: batch_rows
SELECT * FROM item WHERE (sale, line) IN ((:sale, 1), (:sale2, 2), (:sale3, 1));
-- shape: batch_rows_expanded
SELECT * FROM item WHERE (sale = $sale AND line = 1) OR (sale = $sale2 AND line = 2);
-- shape: batch_values
SELECT v.n, s.* FROM sale s JOIN (VALUES (:sale, 1), (:sale2, 2), (:sale3, 3)) v (id, n) USING (id);
-- shape: batch_unnest
SELECT s.* FROM unnest($sale_array::bigint[]) WITH ORDINALITY u (id, n) LEFT JOIN sale s USING (id)
    ORDER BY n;

---- Pages

-- shape: page_latest
SELECT * FROM sale ORDER BY placed DESC, id DESC LIMIT 20;
-- shape: page_offset
SELECT * FROM sale ORDER BY id LIMIT $limit OFFSET $offset;
-- shape: page_filtered
SELECT * FROM sale WHERE note IS NOT NULL AND state <> 'void' ORDER BY placed, id LIMIT 20;
-- shape: page_key
SELECT * FROM sale WHERE id > $sale ORDER BY id LIMIT 20;
-- shape: page_row
SELECT * FROM sale WHERE (placed, id) > (:time, :sale) ORDER BY placed, id LIMIT 20;
-- shape: page_row_backward
SELECT * FROM sale WHERE (placed, id) < ($time, $sale) ORDER BY placed DESC, id DESC LIMIT 20;
-- shape: page_row_expanded
SELECT * FROM sale WHERE placed > :time OR (placed = :time AND id > :sale) ORDER BY placed, id LIMIT 20;
-- shape: page_row_in_group
SELECT * FROM sale WHERE state = 'paid' AND (total, id) > (:total, :sale) ORDER BY total, id LIMIT 20;
-- shape: page_cursor_row
SELECT * FROM sale WHERE placed >= (SELECT placed FROM sale WHERE id = $sale)
    ORDER BY placed, id LIMIT 20 OFFSET 1;
-- shape: page_of_parent
SELECT * FROM sale WHERE buyer = $buyer ORDER BY placed DESC LIMIT 5;
-- shape: page_of_parents
SELECT * FROM sale WHERE buyer IN (:buyer, :buyer2, :buyer3) ORDER BY id DESC LIMIT 10;
-- shape: page_descending_index
SELECT * FROM product WHERE category = 3 ORDER BY price DESC, id LIMIT 20;
-- shape: page_partial_index
SELECT * FROM buyer WHERE deleted IS NULL ORDER BY name, id LIMIT 20;
-- shape: page_incremental_sort
SELECT * FROM sale WHERE placed >= :time ORDER BY placed, total DESC, id LIMIT 20;
-- shape: page_mixed_directions
SELECT * FROM sale ORDER BY placed DESC, id LIMIT 20;
-- shape: page_with_ties
SELECT placed FROM sale WHERE placed > :time ORDER BY placed FETCH FIRST 10 ROWS WITH TIES;
-- shape: page_with_count
SELECT *, count(*) OVER () FROM sale WHERE buyer = :buyer ORDER BY id LIMIT 5;
-- shape: page_row_number
SELECT * FROM (SELECT *, row_number() OVER (ORDER BY id) AS n FROM sale) s WHERE n > 20 AND n <= 40;

---- Skew: one text meets a common and a rare constant

-- shape: skew_common
SELECT * FROM sale WHERE state = 'paid' ORDER BY id DESC LIMIT 20;
-- shape: skew_rare
SELECT * FROM sale WHERE state = 'disputed' ORDER BY id DESC LIMIT 20;
-- shape: skew_common_bound
SELECT * FROM sale WHERE state = $common ORDER BY id DESC LIMIT 20;
-- shape: skew_rare_bound
SELECT * FROM sale WHERE state = $rare ORDER BY id DESC LIMIT 20;

---- Joins

-- shape: join_point
SELECT * FROM sale s JOIN buyer b ON b.id = s.buyer JOIN region r ON r.id = b.region WHERE s.id = $sale;
-- shape: join_four_tables
SELECT s.id, i.line, p.price FROM product p JOIN item i ON i.product = p.id JOIN sale s ON s.id = i.sale
    JOIN buyer b ON b.id = s.buyer WHERE b.email = :email;
-- shape: join_page
SELECT * FROM sale s JOIN buyer b ON b.id = s.buyer ORDER BY s.placed, s.id LIMIT 20;
-- shape: join_page_left
SELECT * FROM sale s LEFT JOIN buyer b ON b.id = s.agent WHERE s.id < :sale ORDER BY s.id DESC LIMIT 20;
-- shape: join_page_filtered
SELECT s.* FROM buyer b JOIN sale s ON s.buyer = b.id WHERE b.region <= 10
    ORDER BY s.placed DESC, s.id DESC LIMIT 20;
-- shape: join_page_children
SELECT * FROM sale s JOIN item i ON i.sale = s.id ORDER BY s.id, i.line LIMIT 20;
-- shape: join_page_eager
SELECT * FROM (SELECT * FROM sale WHERE id > :sale ORDER BY id LIMIT 20) s LEFT JOIN item i ON i.sale = s.id;
-- shape: join_derived_equality
SELECT s.id, o.id FROM sale s JOIN old_sale o ON o.buyer = s.buyer WHERE o.buyer = :buyer;
-- shape: join_outer_to_inner
SELECT s.* FROM sale s LEFT JOIN buyer b ON b.id = s.buyer WHERE b.email = $email;
-- shape: join_unused
SELECT count(*) FROM sale s LEFT JOIN buyer b ON b.id = s.buyer WHERE s.id BETWEEN :sale AND :sale + 500;
-- shape: join_missing
SELECT s.id FROM sale s LEFT JOIN item i ON i.sale = s.id WHERE i.sale IS NULL ORDER BY s.id LIMIT 20;
-- shape: join_or
SELECT s.* FROM buyer b JOIN sale s ON s.buyer = b.id OR s.agent = b.id WHERE b.email = :email;
-- shape: join_range
SELECT b.id FROM sale a JOIN sale b ON b.placed BETWEEN a.placed AND a.placed + interval '5 minutes'
    WHERE a.id = :sale;
-- shape: join_lateral_top
SELECT b.id, s.* FROM buyer b LEFT JOIN LATERAL (SELECT * FROM sale WHERE buyer = b.id
    ORDER BY placed DESC LIMIT 3) s ON true WHERE b.id BETWEEN :buyer AND :buyer + 9;
-- shape: join_json
SELECT b.id, j.sales FROM buyer b LEFT JOIN LATERAL (SELECT json_agg(s.id
    ORDER BY s.id) AS sales FROM (SELECT * FROM sale WHERE buyer = b.id) s) j ON true WHERE b.id > $buyer
    ORDER BY b.id LIMIT 10;

---- Subqueries

-- shape: subquery_in
SELECT * FROM sale WHERE buyer IN (SELECT id FROM buyer WHERE referrer = :referrer);
-- shape: subquery_in_large
SELECT * FROM sale WHERE buyer = :buyer AND id IN (SELECT sale FROM item WHERE quantity > 2);
-- shape: subquery_in_nested
SELECT * FROM buyer WHERE id IN (SELECT buyer FROM sale WHERE id = ANY (SELECT sale FROM item
    WHERE product = :product));
-- shape: subquery_in_limit
SELECT * FROM item WHERE sale IN (SELECT id FROM sale ORDER BY placed DESC, id DESC LIMIT 10);
-- shape: subquery_exists_drives
SELECT * FROM sale s WHERE EXISTS (SELECT 1 FROM item WHERE sale = s.id AND product = $product);
-- shape: subquery_exists_page
SELECT * FROM buyer b WHERE EXISTS (SELECT 1 FROM sale WHERE buyer = b.id) ORDER BY id LIMIT 20;
-- shape: subquery_not_exists
SELECT * FROM sale s WHERE agent = :buyer AND NOT EXISTS (SELECT 1 FROM item WHERE sale = s.id);
-- shape: subquery_not_in
SELECT * FROM sale WHERE buyer = :buyer AND id NOT IN (SELECT sale FROM item WHERE product = :product);
-- shape: subquery_any_row
SELECT EXISTS (SELECT 1 FROM sale s JOIN buyer b ON b.id = s.buyer WHERE s.state = 'paid');
-- shape: subquery_count_each
SELECT id, (SELECT count(*) FROM sale WHERE buyer = b.id) FROM buyer b WHERE id > :buyer ORDER BY id LIMIT 20;
-- shape: subquery_unused_column
SELECT id FROM (SELECT id, (SELECT sum(quantity) FROM item WHERE line < s.id) FROM sale s) t WHERE id = :sale;

---- WITH, views and functions

-- shape: with_point
WITH paid AS (SELECT * FROM sale WHERE total > 0) SELECT * FROM paid WHERE id = :sale;
-- shape: with_page
WITH a AS (SELECT * FROM sale), b AS (SELECT * FROM a WHERE total > 0) SELECT * FROM b
    ORDER BY placed DESC, id DESC LIMIT 20;
-- shape: with_twice
WITH own AS (SELECT * FROM sale WHERE buyer = :buyer) SELECT * FROM own
    WHERE total > (SELECT avg(total) FROM own);
-- shape: with_recursive
WITH RECURSIVE chain AS (SELECT id, referrer FROM buyer WHERE id = :buyer
    UNION ALL SELECT b.id, b.referrer FROM buyer b JOIN chain c ON b.id = c.referrer) SELECT * FROM chain;
-- shape: view_joined
SELECT s.* FROM buyer b JOIN paid_sale s ON s.buyer = b.id WHERE b.token = :token;
-- shape: view_page
SELECT * FROM sale_detail ORDER BY placed DESC, id DESC LIMIT 20;
-- shape: view_barrier
SELECT * FROM guarded_sale WHERE id = :sale;
-- shape: view_grouped
SELECT * FROM buyer_total WHERE buyer IN (:buyer, :buyer2);
-- shape: view_grouped_joined
SELECT b.name, t.total FROM buyer b LEFT JOIN buyer_total t ON t.buyer = b.id WHERE b.id = $buyer;
-- shape: function_table
SELECT * FROM sales_in('paid') WHERE buyer = :buyer;
-- shape: function_condition
SELECT * FROM sale WHERE near(id, :sale);

---- Unions

-- shape: union_filtered
SELECT * FROM every_sale WHERE buyer = :buyer;
-- shape: union_page
SELECT * FROM every_sale WHERE placed < :time ORDER BY placed DESC, id DESC LIMIT 20;
-- shape: union_joined
SELECT s.* FROM buyer b JOIN every_sale s ON s.buyer = b.id WHERE b.email = :email;
-- shape: union_max
SELECT max(placed) FROM every_sale;
-- shape: union_distinct
SELECT id FROM sale WHERE buyer = :buyer UNION SELECT id FROM sale WHERE agent = :buyer;

---- Aggregates

-- shape: extremes_several
SELECT min(id), max(id), min(placed), max(placed), max(agent) FROM sale;
-- shape: extremes_in_group
SELECT min(total), max(total) FROM sale WHERE state = 'paid';
-- shape: extremes_next_number
SELECT coalesce(max(line), 0) + 1 FROM item WHERE sale = $sale;
-- shape: count_children
SELECT count(*) FROM sale WHERE buyer = $buyer;
-- shape: count_state
SELECT count(*) FROM sale WHERE state = 'open';
-- shape: count_capped
SELECT count(*) FROM (SELECT 1 FROM sale WHERE state = 'paid' LIMIT 100) s;
-- shape: count_all
SELECT count(*) FROM sale;
-- shape: group_all
SELECT state, count(*), sum(total) FROM sale GROUP BY state;
-- shape: group_hours
SELECT date_trunc('hour', placed), sum(total) FROM sale
    WHERE placed BETWEEN :time AND :time::timestamptz + interval '6 hours' GROUP BY 1 ORDER BY 1;
-- shape: group_page
SELECT buyer, count(*) FROM sale WHERE buyer > :buyer GROUP BY buyer ORDER BY buyer LIMIT 20;
-- shape: group_page_joined
SELECT b.*, count(s.id) FROM buyer b LEFT JOIN sale s ON s.buyer = b.id GROUP BY b.id ORDER BY b.id LIMIT 20;
-- shape: group_having_key
SELECT buyer, sum(total) FROM sale GROUP BY buyer HAVING buyer = :buyer;
-- shape: distinct_page
SELECT DISTINCT buyer FROM sale ORDER BY buyer LIMIT 20;
-- shape: distinct_few
SELECT DISTINCT state FROM sale;
-- shape: distinct_latest
SELECT DISTINCT ON (buyer) * FROM sale ORDER BY buyer DESC, placed DESC LIMIT 20;
-- shape: distinct_joined
SELECT DISTINCT b.id FROM buyer b JOIN sale s ON s.buyer = b.id ORDER BY b.id LIMIT 20;
-- shape: window_partition
SELECT * FROM (SELECT *, rank() OVER (PARTITION BY buyer ORDER BY placed DESC) AS n FROM sale) s
    WHERE buyer = :buyer AND n <= 3;

---- Writes

-- shape: update_point
UPDATE sale SET note = 'seen' WHERE id = $sale RETURNING *;
-- shape: update_in
UPDATE sale SET note = 'seen' WHERE buyer IN (SELECT id FROM buyer WHERE email = :email);
-- shape: update_from
UPDATE sale s SET note = b.name FROM buyer b WHERE b.id = s.buyer AND b.token = :token;
-- shape: update_values
UPDATE sale s SET total = v.total FROM (VALUES (:sale, 1), (:sale2, 2)) v (id, total) WHERE s.id = v.id;
-- shape: update_oldest
UPDATE sale SET total = 0 WHERE id IN (SELECT id FROM sale ORDER BY placed LIMIT 3 FOR UPDATE SKIP LOCKED);
-- shape: delete_exists
DELETE FROM item i WHERE EXISTS (SELECT 1 FROM sale WHERE id = i.sale AND agent = :buyer);
-- shape: delete_using
DELETE FROM item i USING sale s WHERE s.id = i.sale AND s.agent = $buyer;
-- shape: delete_batch
DELETE FROM item WHERE (sale, line) IN (SELECT sale, line FROM item WHERE sale > :sale
    ORDER BY sale, line LIMIT 10);
-- shape: insert_or_update
INSERT INTO item VALUES ($sale, 1, 1, 1) ON CONFLICT (sale, line) DO UPDATE SET quantity = item.quantity + 1;
-- shape: insert_if_absent
INSERT INTO item SELECT :sale, 9, 1, 1 WHERE NOT EXISTS (SELECT 1 FROM item WHERE sale = :sale AND line = 9);

---- Queues with a history

-- shape: queue_peek
SELECT min(id) FROM message;
-- shape: queue_by_deletion
DELETE FROM message WHERE id = (SELECT id FROM message ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
    RETURNING *;
-- shape: queue_by_state
WITH next AS (SELECT id FROM job WHERE state = 'ready' ORDER BY priority, id LIMIT 1 FOR UPDATE SKIP LOCKED)
    UPDATE job SET state = 'running' FROM next WHERE job.id = next.id RETURNING job.id;
