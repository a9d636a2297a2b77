<?php
// A site as a hoster has thousands: a cart in the session, orders in MariaDB, uploads beside the code.

function database(): mysqli
{
    $link = mysqli_init();
    $link->real_connect(
        getenv('DB_HOST'), getenv('DB_USER'), getenv('DB_PASSWORD'), getenv('DB_NAME'), (int) getenv('DB_PORT'),
        flags: MYSQLI_CLIENT_SSL,
    );
    return $link;
}

switch (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH)) {
    case '/':
        echo 'home';
        break;
    case '/install':
        database()->query('CREATE TABLE IF NOT EXISTS orders (id INT AUTO_INCREMENT PRIMARY KEY)');
        break;
    case '/order':
        $link = database();
        $link->query('INSERT INTO orders VALUES ()');
        echo $link->insert_id;
        break;
    case '/sql':
        database()->query(file_get_contents('php://input'));
        break;
    case '/slow':
        sleep((int) $_GET['s']);
        break;
    case '/count':
        $file = fopen(__DIR__ . '/uploads/counter', 'c+');
        flock($file, LOCK_EX);
        $count = (int) stream_get_contents($file) + 1;
        ftruncate($file, 0);
        rewind($file);
        fwrite($file, (string) $count);
        fflush($file);
        fclose($file);
        echo $count;
        break;
    case '/cart':
        session_start();
        usleep(200_000);
        $_SESSION['cart'] = [...$_SESSION['cart'] ?? [], ...(array) ($_GET['add'] ?? [])];
        echo json_encode($_SESSION['cart']);
        break;
    case '/put':
        // As careless as the worst plugin: any name, any content.
        $file = __DIR__ . '/' . ($_GET['folder'] ?? 'uploads') . "/{$_GET['name']}";
        is_dir(dirname($file)) || @mkdir(dirname($file), recursive: true);
        http_response_code(@file_put_contents($file, fopen('php://input', 'r')) === false ? 507 : 200);
        break;
    default:
        http_response_code(404);
}
