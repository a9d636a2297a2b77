<?php
// Every setting comes from a variable whose name begins with WORDPRESS_.
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
    define($name, getenv("WORDPRESS_$name"));
}
foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $purpose) {
    foreach (["{$purpose}_KEY", "{$purpose}_SALT"] as $name) {
        define($name, getenv("WORDPRESS_$name") ?: "$name GENERATED");
    }
}
define('DB_CHARSET', 'utf8mb4');
$table_prefix = 'wp_';
if (str_contains($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '', 'https')) {
    $_SERVER['HTTPS'] = 'on';
}
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
