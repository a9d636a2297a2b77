<?php
// The way to the database, whichever server leads it.

function connect(): PDO
{
    $url = parse_url(getenv('DATABASE_URL'));
    $where = sprintf('pgsql:host=%s;port=%d;dbname=%s;', $url['host'], $url['port'], ltrim($url['path'], '/'));
    return new PDO($where . strtr($url['query'], '&', ';'), $url['user'], $url['pass']);
}

/** Does some work, and does it again when the leader died meanwhile: another server leads within seconds.
 *  So the work must be fit to be done twice. */
function with_database(callable $work): mixed
{
    for ($until = time() + 30;; usleep(250_000)) {
        try {
            return $work(connect());
        } catch (PDOException $error) {
            // Lost or refused connections, a server that shuts down, one that leads no more.
            $lost = preg_match('/^(08|HY000|57P0|25006)/', $error->errorInfo[0] ?? '');
            if (!$lost || time() >= $until) {
                throw $error;
            }
        }
    }
}
