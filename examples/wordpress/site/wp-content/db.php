<?php
// When the server that leads the database dies, another one leads within seconds. Pages wait for it instead of failing.
class Patient_Database extends wpdb
{
    private const PATIENCE_S = 15;

    public function db_connect($allow_bail = true)
    {
        for ($until = time() + self::PATIENCE_S; $allow_bail && time() < $until; usleep(200_000)) {
            if (parent::db_connect(false)) {
                return true;
            }
        }
        return parent::db_connect($allow_bail);
    }

    public function query($query)
    {
        $found = parent::query($query);
        // It died while it answered (2013). What only reads may be asked twice.
        $lost = $found === false && $this->dbh instanceof mysqli && mysqli_errno($this->dbh) === 2013;
        $again = $lost && preg_match('/^\s*SELECT\b/i', $query) && $this->check_connection();
        return $again ? parent::query($query) : $found;
    }
}

$wpdb = new Patient_Database(DB_USER, DB_PASSWORD, DB_NAME, DB_HOST);
