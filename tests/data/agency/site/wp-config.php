<?php
define('WP_CACHE', false);
define( 'WPCACHEHOME', '/home/bakery/public_html/wp-content/plugins/wp-super-cache/' );
/** The name of the database for WordPress */
define( 'DB_NAME', 'bakery_wp' );
define( 'DB_USER', 'bakery' );
define( 'DB_PASSWORD', 'the old; (hoster\'s) password' );
define( 'DB_HOST', 'localhost' );
define( 'DB_CHARSET', 'utf8mb4' );
define( 'DB_COLLATE', '' );

define( 'AUTH_KEY', 'a key of the old site' );
define( 'AUTH_SALT', 'a salt of the old site' );

$table_prefix = 'bk7_';

if ( ! defined( 'ABSPATH' ) ) {
	define( 'ABSPATH', __DIR__ . '/' );
}
require_once ABSPATH . 'wp-settings.php';
