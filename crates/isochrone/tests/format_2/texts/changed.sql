-- Follows ask.sql, for the definitions of fill_changed.sql.
TABLE changed ORDER BY nested;
INSERT INTO changed_defaults DEFAULT VALUES RETURNING *;
INSERT INTO keywords VALUES ('a', 1);
TABLE changed_keywords;
