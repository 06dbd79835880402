-- Precedence, literals and regular expressions.
-2 ^ 2 ; 2 ^ -2 ; 2 ^ 3 ^ 2 ; - 2 :: text ; -2147483648::int ; @ -3 + 1 ; |/ 16 + 9 ; ~ 1 + 2 ; 1 + ~ 2 * 3 ; 2 * - 3 ^ 2 ; 1 << 2 + 1 ; 1 | 2 & 4 # 1 ; 2*-1 ; 1<-1 ; 5%-2 ; 1<=-1 ; 8>>+1 ; 1+-+1 ; 1=-1 ; 1>=-1 ; 1<>-1
1 = 1 ISNULL ; 1 + NULL NOTNULL ; NOT NULL ISNULL ; 1 ISNULL = false ; NOT 1 = 2 IS TRUE ; 1 < 2 = true ; 1 IS NULL IS NULL ; NOT EXISTS (SELECT 1) IS NULL ; NOT EXISTS (SELECT 1) = false
'a' || 1 + 2 ; 'a' || 'b' LIKE 'a' || '%' ; 'a' LIKE 'a' = true ; 1 BETWEEN 0 AND 2 = true ; 1 + 1 IN (2) IS TRUE ; true = NOT false ; 1 IS DISTINCT FROM 2 AND false ; 'a' ~ 'a' || 'b' ; 2 OPERATOR(pg_catalog.*) 3 + 1
'a' LIKE ANY (ARRAY['b', 'a%']) ; 'a' NOT ILIKE ALL (ARRAY['b', 'A%']) ; 'İ' ILIKE '_' ; 'a' LIKE 'a\'
substring('abcd' from 'a|ab|abc') ; regexp_match('abcd', '(a|ab)(c|bcd)?') ; regexp_replace('aaa', 'a*?', 'x', 'g') ; regexp_match('XY1234Z', 'Y*?([0-9]{1,3})') ; 'ab' SIMILAR TO 'a|ab' ; regexp_split_to_array('a  b', '\s*')
split_part('aaa', 'aa', -1) ; encode(repeat('a', 57)::bytea, 'base64') ; '1e-9223372036854775808'::numeric ; '1e-20000'::numeric ; quote_literal(1) ; format('%*s|', 4, 'a') ; exp(5000::numeric) ; round(1e100, -200) ; trim_scale(1.000000000000000000000000000000) ; log(1 + 1e-50, 1 + 2e-50)
-- Texts that are longer than the pieces in which they are worked on.
SELECT md5(upper(t)), md5(reverse(t)), md5(replace(t, 'b ä', '!')), strpos(t, 'bz'), md5(substr(t, 70001, 70001)), md5(initcap(t)), md5(lpad('x', 300001, t)), md5(quote_literal(t)), btrim(t, ' äab'), cardinality(string_to_array(t, 'b ')), md5(encode(t::bytea, 'base64')), md5(ARRAY[t]::text) FROM (SELECT repeat(' äab', 50000) || 'z''') s(t);

-- The items of IN get a common type, unless they have a column of their own query level.
SELECT x IN (y, y), (SELECT x IN (y, y)), (SELECT x NOT IN (y, y)) FROM (VALUES ('a '::varchar, 'a'::char(4))) v (x, y);
SELECT s.* FROM (VALUES ('a '::varchar, 'a'::char(4))) v (x, y), LATERAL (SELECT x IN (y, y)) s;
SELECT s.* FROM (VALUES ('a '::varchar, 'a'::char(4))) v (x, y), LATERAL (VALUES (x IN (y, y))) s;
SELECT s.* FROM (VALUES ('a '::varchar, 'a'::char(4))) v (x, y), unnest(ARRAY[x IN (y, y)]) s;
SELECT r IN (n, n), (SELECT r IN (n, n)), (SELECT r IN (n, m) FROM (VALUES (0.1)) w (m)) FROM (VALUES (0.1, 0.1::real)) v (n, r);
SELECT r IN (max(n), min(n)) FROM (VALUES (0.1, 0.1::real)) v (n, r) GROUP BY r;
SELECT n FROM (VALUES (0.1, 0.1::real), (0.2, 0.3)) v (n, r) ORDER BY r IN (n, n), n;
SELECT 'a ' IN (c, x), 'a ' NOT IN (c, x), 'b ' IN (x, c), 'a ' IN (c, 'a'), NULL IN (c, x) FROM (VALUES ('b'::char, 'a')) v (c, x);
SELECT '0.100000001' IN (r, n), '7' IN (x, i), '7' IN (x, 7, 8) FROM (VALUES (5::real, 0.1, 'a', 7)) v (r, n, x, i);
SELECT r IN (d, '0.1'), '0.1' IN (r, d), '1' IN (2, true), '01' IN (d, '1') FROM (VALUES (0.1::real, 5::float8)) v (r, d);
SELECT x::name IN (x, 'x'), x::name IN (x::name, 'x') FROM repeat('a', 64) x;
