"""Small dumps for MariaDB: one that is easy to misread, and some that cannot keep their meaning."""

END = "-- Dump completed on 2027-01-04 10:00:00\n"
START = """-- MariaDB dump 10.19
-- Host: localhost    Database: shop
/*!40101 SET NAMES utf8mb4 */;
/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;
"""
TRICKY = r"""
CREATE DATABASE `shop` /*!40100 DEFAULT CHARACTER SET latin1 */ /*!80016 DEFAULT ENCRYPTION='N' */;
USE `shop`;
CREATE TABLE `tickets` (`id` int PRIMARY KEY, `note` text, `author` text) CHARSET=utf8mb4;
CREATE TABLE `locks` (`id` int NOT NULL, /* it's no PRIMARY KEY */ `auto_increment` int, `primary key` int);
ALTER TABLE `locks` ADD PRIMARY KEY (`id`);
ALTER TABLE `locks` MODIFY `id` int NOT NULL AUTO_INCREMENT COMMENT 'used to disable keys';
CREATE TABLE `odd``),(` (type int, is_one int AS (type=1), state enum('on') NOT NULL) ENGINE=MyISAM;
INSERT INTO `odd``),(` (type, state) VALUES (1,'') /* ),( */,(2,'on');
CREATE TABLE `words` (`word` varchar(9) UNIQUE, `id` int /*!80023 INVISIBLE */) DEFAULT CHARSET=utf8mb4;
INSERT INTO `words` (`word`, `id`) VALUES ('ß',1),('ss',2);
CREATE SEQUENCE `numbers` start with 5 increment by 0 cache 1000 nocycle ENGINE=InnoDB;
CREATE TABLE `bills` (`id` int PRIMARY KEY DEFAULT nextval(`shop`.`numbers`), `text` text DEFAULT 'nextval(`a`.`b`)');
CREATE TABLE `prices` (`id` int PRIMARY KEY, `cents` int) WITH SYSTEM VERSIONING;
SET system_versioning_insert_history = 1;
INSERT INTO `prices` (`id`, `cents`, row_start, row_end) VALUES (1,5,'2020-01-01','2021-01-01');
INSERT INTO `prices` (`id`, `cents`, row_start, row_end) VALUES (1,6,'2021-01-01','2038-01-19 03:14:07.999999');
SET @label = 'global autocommit=0', SQL_LOG_BIN = 0;
INSERT INTO `tickets` VALUES (1, @label, NULL);
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`cpses_x1`@`localhost`*/ /*!50003 TRIGGER shop.mark BEFORE INSERT ON shop.tickets
FOR EACH ROW BEGIN -- was shop.tickets
SET NEW.note = 'definer = system, utf8mb4_ru_0900_ai_ci, shop.tickets', NEW.author = USER(); END */;;
SET @saved = @@sql_mode, sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES';;
CREATE DEFINER=CURRENT_USER() FUNCTION "folder"() RETURNS text RETURN (SELECT 'C:\' FROM "tickets" t WHERE t.id = 1);;
SET sql_mode = @saved;;
CREATE FUNCTION `charset_of`(word text) RETURNS text RETURN CONCAT(CHARSET(word), '\'');;
DELIMITER ;
"""
# Statements of the application after an import of `TRICKY`, and their answers.
ANSWERS = {
    "INSERT INTO tickets (id) VALUES (2); SELECT note FROM tickets ORDER BY id": (
        "global autocommit=0\ndefiner = system, utf8mb4_ru_0900_ai_ci, shop.tickets"
    ),
    "INSERT INTO locks () VALUES (), (); SELECT COUNT(DISTINCT id) FROM locks": "2",
    "SELECT is_one, state + 0 FROM `odd``),(` ORDER BY type": "1\t0\n0\t1",
    "SELECT * FROM words WHERE word = 's'": "ß",
    "INSERT INTO bills () VALUES (); SELECT id >= 5, text FROM bills": "1\tnextval(`a`.`b`)",
    "SELECT cents FROM prices FOR SYSTEM_TIME AS OF '2020-06-01'": "5",
    "SELECT cents FROM prices": "6",
    "SELECT folder(), charset_of('x')": "C:\\\tlatin1'",
}
TABLE = "CREATE TABLE `guests` (`id` int PRIMARY KEY, `name` varchar(9), `day` date) CHARSET={};\n"
LATIN1 = TABLE.format("latin1") + "INSERT INTO `guests` VALUES (1,'JÃ¼rgen',NULL);\n"
_GUESTS = TABLE.format("utf8mb4")
# Maps a part of each refusal to the statements that cause it. Only a server can find these.
REFUSED = {
    "character_set_server: latin1": LATIN1,
    "connections with the character set latin1": LATIN1.replace("latin1", "utf8"),
    "cannot store a value as it is": _GUESTS + "INSERT INTO `guests` VALUES (1,'a','2020-02-31');\n",
    "Unknown collation": TABLE.format("utf8mb4 COLLATE=utf8mb4_nb_0900_ai_ci"),
    "time zone: 'Nowhere'": "SET time_zone = 'Nowhere';\n" + _GUESTS,
    "has the time zone +07:00": "SET time_zone = '+07:00';\n" + _GUESTS,
    "old name is used in tidy": _GUESTS + "CREATE PROCEDURE tidy() DELETE FROM shop.guests;\n",
    "decides the result of mine": _GUESTS + "CREATE VIEW mine AS SELECT id FROM guests WHERE name = USER();\n",
    "lacks the history": TABLE.format("utf8mb4 WITH SYSTEM VERSIONING"),
}
