-- The database of which tests make real dumps.
CREATE TABLE articles (id INT PRIMARY KEY, title TEXT);
INSERT INTO articles VALUES (1, 'it''s \\! "a";\n-- Dump completed\n'), (2, '\\'), (3, 'DEFINER=`a`@`b` /* x */');
CREATE TABLE prices (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES articles (id));
INSERT INTO prices VALUES (1);
DELIMITER //
CREATE FUNCTION twice(n INT) RETURNS INT DETERMINISTIC BEGIN /* it's easy */ RETURN 2 * n; END//
CREATE TRIGGER trimmed BEFORE INSERT ON articles FOR EACH ROW BEGIN SET NEW.title = trim(NEW.title); END//
CREATE PROCEDURE quoting() SELECT 'it\'s
ALTER DATABASE ',
'
\! touch /tmp/escaped
', '
ALTER DATABASE ',
1//
DELIMITER ;
CREATE VIEW doubled AS SELECT twice(id) AS id FROM prices;
CREATE VIEW nested AS SELECT id FROM doubled;
CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DO DELETE FROM prices WHERE id < 0;
