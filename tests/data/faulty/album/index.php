<?php
// A site whose settings are a file in its own folder. It runs as an album with uploads, and a blog with MariaDB.

$path = parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH);
if ($path === '/put') {
    $file = __DIR__ . "/uploads/{$_GET['name']}";
    is_dir(dirname($file)) || mkdir(dirname($file));
    file_put_contents("$file.new", fopen('php://input', 'r'));
    exit(rename("$file.new", $file) ? '' : 'not stored');
}
$name = strtok($_SERVER['HTTP_HOST'], '.');
$settings = json_decode(@file_get_contents("/var/lib/app-$name/settings.json") ?: '{}', true);
if (isset($settings['url'])) {
    header("Location: {$settings['url']}$path", response_code: 301);
    exit;
}
if (getenv('DB_HOST')) {
    $link = mysqli_init();
    $link->real_connect(
        getenv('DB_HOST'), getenv('DB_USER'), $settings['password'] ?? getenv('DB_PASSWORD'), getenv('DB_NAME'),
        (int) getenv('DB_PORT'), flags: MYSQLI_CLIENT_SSL,
    );
}
switch ($path) {
    case '/install':
        $link->query('CREATE TABLE IF NOT EXISTS photos (id INT PRIMARY KEY)');
        break;
    case '/gallery':
        $link->query('SELECT ' . ($settings['column'] ?? 'id') . ' FROM photos');
        break;
    case '/avatar':
        $file = __DIR__ . '/uploads/avatars/' . bin2hex(random_bytes(4));
        if (file_put_contents($file, 'face') === false || !unlink($file)) {
            http_response_code(500);
        }
        break;
    case '/pay':
        $request = curl_init($settings['pay']);
        curl_setopt_array($request, [CURLOPT_CAINFO_BLOB => $settings['authority'], CURLOPT_POSTFIELDS => '{}']);
        if (!curl_exec($request)) {
            throw new RuntimeException('cURL error ' . curl_errno($request) . ': ' . curl_error($request));
        }
        break;
}
echo 'album';
