# The five transactions of TPC-C (clauses 2.4 to 2.8). Each function prints a script for pgbench, which has neither loops nor
# strings of its own. The scripts need `-M prepared` or `-M extended`. Sourced by workload.py, which sets the sizes.

write_scripts() { # isolation level
  local begin="BEGIN ISOLATION LEVEL $1" script
  for script in new_order unused_item payment order_status delivery stock_level; do
    # A client keeps its warehouse.
    { echo "\set w :client_id % $WAREHOUSES + 1"; $script; } >$script
  done
}

new_order() { # an item that replaces the first one drawn, if any
  local n
  cat <<SQL
\set d random(1, 10)
\set c $(nurand 1023 259 1 "$CUSTOMERS")
\set lines random(5, 15)
\set all_local 1
SQL
  # A key holds a line's item, warehouse and number. Lines are taken in the order of their keys, so that orders do not deadlock.
  local none=$((1 << 62))
  for n in {1..15}; do cat <<SQL
\set supplier CASE WHEN random(1, 100) = 1 THEN $(other_warehouse) ELSE :w END
\set all_local CASE WHEN $n <= :lines AND :supplier <> :w THEN 0 ELSE :all_local END
\set key$n CASE WHEN $n <= :lines THEN ($(nurand 8191 7911 1 "$ITEMS") << 32) + (:supplier << 4) + $n ELSE $none END
SQL
  done
  [ $# = 0 ] || echo "\set key1 ($1 << 32) + (:w << 4)"
  cat <<SQL
\set key 0
$begin;
SELECT w_tax, c_discount, c_last, c_credit FROM warehouse, customer WHERE w_id = :w AND c_w_id = :w AND c_d_id = :d AND c_id = :c \gset
UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = :w AND d_id = :d RETURNING d_tax, d_next_o_id - 1 AS o \gset
INSERT INTO orders VALUES (:w, :d, :o, :c, now(), NULL, :lines, :all_local);
INSERT INTO new_order VALUES (:w, :d, :o);
SQL
  for n in {1..15}; do cat <<SQL
\if $n <= :lines
  \set key least($(for k in {1..15}; do printf 'CASE WHEN :key%d > :key THEN :key%d ELSE %d END, ' "$k" "$k" $none; done)$none)
  \set i :key >> 32
  \set supplier (:key >> 4) % (1 << 28)
  \set remote CASE WHEN :supplier = :w THEN 0 ELSE 1 END
  \set quantity random(1, 10)
  \set i_price 0
  SELECT i_price, i_name, i_data FROM item WHERE i_id = :i \aset
  \if :i_price > 0
    \set amount :quantity * :i_price
    UPDATE stock SET s_quantity = s_quantity - :quantity + CASE WHEN s_quantity - :quantity >= 10 THEN 0 ELSE 91 END,
      s_ytd = s_ytd + :quantity, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + :remote
    WHERE s_w_id = :supplier AND s_i_id = :i
    RETURNING s_quantity, s_data,
      CASE :d::int $(for k in {1..10}; do printf 'WHEN %d THEN s_dist_%02d ' "$k" "$k"; done)END AS dist_info \gset
    INSERT INTO order_line VALUES (:w, :d, :o, $n, :i, :supplier, NULL, :quantity, :amount, :dist_info);
  \endif
\endif
SQL
  done
  printf '%s\n' '\if :i_price > 0' 'COMMIT;' '\else' 'ROLLBACK;' '\endif'
}

unused_item() { new_order $((ITEMS + 1)); } # sorts last, so the order rolls back after all its other work

payment() {
  cat <<SQL
\set d random(1, 10)
\set home random(1, 100) <= 85
\set c_w CASE WHEN :home THEN :w ELSE $(other_warehouse) END
\set c_d CASE WHEN :home THEN :d ELSE random(1, 10) END
\set amount random(100, 500000) / 100.0
$begin;
UPDATE warehouse SET w_ytd = w_ytd + :amount WHERE w_id = :w RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip \gset
UPDATE district SET d_ytd = d_ytd + :amount WHERE d_w_id = :w AND d_id = :d
RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip \gset
$(choose_customer :c_w :c_d)
UPDATE customer SET c_balance = c_balance - :amount, c_ytd_payment = c_ytd_payment + :amount, c_payment_cnt = c_payment_cnt + 1,
  c_data = CASE c_credit WHEN 'BC' THEN left(concat_ws(' ', c_id, c_d_id, c_w_id, :d::int, :w::int, :amount::numeric(6, 2), c_data), 500)
    ELSE c_data END
WHERE c_w_id = :c_w AND c_d_id = :c_d AND c_id = :c
RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone, c_since, c_credit, c_credit_lim,
  c_discount, c_balance, CASE c_credit WHEN 'BC' THEN left(c_data, 200) END AS c_data \gset
INSERT INTO history VALUES (:c_w, :c_d, :c, :w, :d, now(), :amount, :w_name::text || '    ' || :d_name::text);
COMMIT;
SQL
}

order_status() {
  cat <<SQL
\set d random(1, 10)
$begin READ ONLY;
$(choose_customer :w :d)
SELECT c_balance, c_first, c_middle, c_last FROM customer WHERE c_w_id = :w AND c_d_id = :d AND c_id = :c \gset
SELECT o_id, o_entry_d, o_carrier_id FROM orders WHERE o_w_id = :w AND o_d_id = :d AND o_c_id = :c ORDER BY o_id DESC LIMIT 1 \gset
SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line WHERE ol_w_id = :w AND ol_d_id = :d AND ol_o_id = :o_id;
COMMIT;
SQL
}

delivery() {
  local d
  echo '\set carrier random(1, 10)'
  echo "$begin;"
  for d in {1..10}; do cat <<SQL
\set o 0
SELECT no_o_id AS o FROM new_order WHERE no_w_id = :w AND no_d_id = $d ORDER BY no_o_id LIMIT 1 FOR UPDATE \aset
\if :o > 0
  DELETE FROM new_order WHERE no_w_id = :w AND no_d_id = $d AND no_o_id = :o;
  UPDATE orders SET o_carrier_id = :carrier WHERE o_w_id = :w AND o_d_id = $d AND o_id = :o RETURNING o_c_id \gset
  UPDATE order_line SET ol_delivery_d = now() WHERE ol_w_id = :w AND ol_d_id = $d AND ol_o_id = :o;
  SELECT sum(ol_amount) AS amount FROM order_line WHERE ol_w_id = :w AND ol_d_id = $d AND ol_o_id = :o \gset
  UPDATE customer SET c_balance = c_balance + :amount, c_delivery_cnt = c_delivery_cnt + 1
  WHERE c_w_id = :w AND c_d_id = $d AND c_id = :o_c_id;
\endif
SQL
  done
  echo 'COMMIT;'
}

stock_level() {
  cat <<SQL
\set d :client_id / $WAREHOUSES % 10 + 1
\set threshold random(10, 20)
$begin READ ONLY;
SELECT d_next_o_id AS next, d_next_o_id - 20 AS first FROM district WHERE d_w_id = :w AND d_id = :d \gset
SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = :w AND s_i_id = ol_i_id
WHERE ol_w_id = :w AND ol_d_id = :d AND ol_o_id >= :first AND ol_o_id < :next AND s_quantity < :threshold;
COMMIT;
SQL
}

choose_customer() { # warehouse, district; sets c. Of those who share a last name, it is the middle one.
  cat <<SQL
\if random(1, 100) <= 60
  \set name $(nurand 255 223 0 $((NAMES - 1)))
  SELECT (array_agg(c_id ORDER BY c_first))[(count(*)::int + 1) / 2] AS c FROM customer
  WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $(last_name :name::int) \gset
\else
  \set c $(nurand 1023 259 1 "$CUSTOMERS")
\endif
SQL
}

nurand() { echo "(((random(0, $1) | random($3, $4)) + $2) % $(($4 - $3 + 1)) + $3)"; } # A, C, x, y of clause 2.1.6

other_warehouse() { echo "(:w + random(0, $((WAREHOUSES > 1 ? WAREHOUSES - 2 : 0)))) % $WAREHOUSES + 1"; }

last_name() { # an SQL expression for a number below 1000; clause 4.3.2.3
  local syllables="('{BAR,OUGHT,ABLE,PRI,PRES,ESE,ANTI,CALLY,ATION,EING}'::text[])"
  echo "${syllables}[$1 / 100 + 1] || ${syllables}[$1 / 10 % 10 + 1] || ${syllables}[$1 % 10 + 1]"
}
