<?php
// Use the URL in the environment with PHP's clients, as their manuals say. Prints each name, a tab and its error.
foreach (["Doctrine/DBAL", "Illuminate/Database", "Illuminate/Redis", "Predis", "Symfony/Component/Cache",
          "Symfony/Component/Messenger/Bridge/Redis"] as $package) {
    require_once "$package/autoload.php";
}
$url = getenv($argv[1]);

function laravel_redis($driver, $url)
{
    $manager = new Illuminate\Redis\RedisManager(new Illuminate\Container\Container(), $driver, ["default" => ["url" => $url]]);
    // Its queue works with scripts.
    return $manager->connection()->eval("return redis.call('rpush', KEYS[1], 'job')", 1, "queues:default");
}

$sql = [
    "Laravel" => function () use ($url) {
        $manager = new Illuminate\Database\Capsule\Manager();
        $manager->addConnection(["url" => $url]);
        return $manager->getConnection()->select("SELECT 1");
    },
    "Doctrine" => function () use ($url) {
        // The schemes of Symfony's bundle.
        $parser = new Doctrine\DBAL\Tools\DsnParser(["postgresql" => "pdo_pgsql", "mysql" => "pdo_mysql"]);
        return Doctrine\DBAL\DriverManager::getConnection($parser->parse($url))->fetchOne("SELECT 1");
    },
];
$redis = [
    "Predis" => fn () => (new Predis\Client($url))->incr("count"),
    "Laravel with phpredis" => fn () => laravel_redis("phpredis", $url),
    "Laravel with Predis" => fn () => laravel_redis("predis", $url),
    "Symfony Cache" => function () use ($url) {
        $cache = new Symfony\Component\Cache\Adapter\RedisAdapter(
            Symfony\Component\Cache\Adapter\RedisAdapter::createConnection($url)
        );
        return $cache->save($cache->getItem("key")->set(1)) && $cache->clear();
    },
    "Symfony Messenger" => function () use ($url) {
        $connection = Symfony\Component\Messenger\Bridge\Redis\Transport\Connection::fromDsn($url);
        $connection->add("job", []);
        return $connection->get();
    },
];

foreach (str_starts_with($url, "redis") ? $redis : $sql as $name => $use) {
    try {
        $error = @$use() ? "" : "no result";
    } catch (Throwable $thrown) {
        $error = preg_replace('/\s+/', " ", get_class($thrown) . ": " . $thrown->getMessage());
    }
    echo "$name\t$error\n";
}
