-- Constructors, subscripts, slices and columns.
ARRAY[[1, 2], [3, 4]] ; ARRAY[ARRAY[1], ARRAY[2, 3]] ; ARRAY[[]]::int[] ; ARRAY['1', 2.5]::text[] ; ARRAY[NULL::int[]] ; '{{1}}'::int[][] ; array_append(NULL::varchar[], NULL) ; 3 = ANY ('{{1,2},{3,4}}')
CREATE TABLE arrays (id int PRIMARY KEY, a int[], t varchar[]) ; INSERT INTO arrays VALUES (1, '{1,2,3}', array_append(NULL::varchar[], 'x')), (2, '[0:1][-1:1]={{1,2,3},{4,NULL,6}}', '{}'), (3, '[0:1]={7,8}', NULL);
SELECT a, t, x.a[1], a[0][1], a[2:], a[:1], a[1:1][0:5], a[1][0:0], a[NULL:1], a[1.4], a[5:1], ARRAY[a, a] FROM arrays x ORDER BY a ; SELECT id[1] FROM arrays ; SELECT a[true] FROM arrays ; DROP TABLE arrays;
