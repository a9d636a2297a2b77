<?php
// The twin of till.py. On the command line it is the worker.

// PHP only warns of a write that has failed, and the upload would be acknowledged.
set_error_handler(fn (int $level, string $text) => throw new ErrorException($text, 0, $level));

define('RELEASE', dirname(__DIR__));
define('UPLOADS', RELEASE . '/uploads');
define('IS_MYSQL', str_starts_with(getenv('DATABASE_URL'), 'mysql:'));

function connect(): PDO
{
    $where = sprintf('host=%s;port=%d;dbname=%s', getenv('DB_HOST'), getenv('DB_PORT'), getenv('DB_NAME'));
    $ca = getenv('DB_SSL_CA');
    return new PDO(
        IS_MYSQL ? "mysql:$where" : "pgsql:$where;sslmode=verify-full;sslrootcert=$ca",
        getenv('DB_USER'),
        getenv('DB_PASSWORD'),
        [PDO::ATTR_TIMEOUT => 3] + (IS_MYSQL ? [PDO::MYSQL_ATTR_SSL_CA => $ca] : []),
    );
}

/** Runs statements as one transaction; returns the first column of the last answer. */
function commit(string ...$statements): array
{
    $session = connect();
    // PDO's own commit() fails where a CREATE TABLE has committed already.
    $session->exec('BEGIN');
    foreach ($statements as $statement) {
        $answer = $session->query($statement);
        $column = $answer->columnCount() ? $answer->fetchAll(PDO::FETCH_COLUMN) : [];
    }
    $session->exec('COMMIT');
    return array_map(strval(...), $column);
}

function digests(): array
{
    $names = array_values(preg_grep('/^[^.]+$/', scandir(UPLOADS)));
    return array_map(fn (string $name) => "$name " . hash_file('sha256', UPLOADS . "/$name"), $names);
}

function keep(string $body, string $name, string $draft): array
{
    file_put_contents(UPLOADS . "/$draft", $body);
    if ($draft !== $name) {
        rename(UPLOADS . "/$draft", UPLOADS . "/$name");
    }
    return [];
}

function act(string $body, string $verb, string $name = ''): array
{
    return match ($verb) {
        'digests' => digests(),
        'edition' => [file_get_contents(RELEASE . '/edition')],
        'connections' => commit(IS_MYSQL ? 'SELECT @@max_connections' : 'SHOW max_connections'),
        'slots' => IS_MYSQL ? [] : commit('SELECT slot_name FROM pg_replication_slots WHERE NOT active'),
        'sql' => commit(...json_decode($body)),
        'write' => keep($body, $name, $name),
        'rename' => keep($body, $name, "$name.part"),
    };
}

while (PHP_SAPI === 'cli') {
    try {
        commit('INSERT INTO shipments SELECT name FROM orders EXCEPT SELECT name FROM shipments');
    } catch (Exception $error) {
        echo $error->getMessage(), "\n";
    }
    sleep(2);
}

try {
    $path = explode('/', trim($_SERVER['REQUEST_URI'], '/'));
    echo json_encode($_SERVER['REQUEST_METHOD'] === 'POST' ? act(file_get_contents('php://input'), ...$path) : 'ok');
} catch (Throwable $error) {
    http_response_code(500);
    echo $error->getMessage();
}
