<?php
// client.php PORT: as client.py, with PDO.
$connection = new PDO("pgsql:host=127.0.0.1;port=$argv[1]", "app", getenv("DB_PASSWORD"));
while ($line = fgets(STDIN)) {
    [$text, $number, $inTransaction] = json_decode($line);
    try {
        $inTransaction && $connection->beginTransaction();
        $statement = $connection->prepare(str_replace('$1', "?", $text));
        $statement->execute([$number]);
        $value = $statement->fetchColumn();
        // This closes the prepared statement, which an older PDO does with DEALLOCATE.
        $statement = null;
        $inTransaction && $connection->commit();
        echo $value === false ? "none" : $value, "\n";
    } catch (PDOException $error) {
        echo "error: ", strtr($error->getMessage(), "\n", " "), "\n";
    }
}
