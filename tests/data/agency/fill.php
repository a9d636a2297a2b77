<?php
// What years have left in the old site's database: its address in every form, and tables that Galera does not take.
define('WP_INSTALLING', true);
define('WP_SITEURL', $old = 'http://www.old-bakery.example');
require __DIR__ . '/old/wp-load.php';
function wp_new_blog_notification()
{
}
require_once ABSPATH . 'wp-admin/includes/upgrade.php';
add_filter('pre_http_request', fn () => new WP_Error('offline'));

wp_install('The bakery', 'admin', 'owner@bakery.example', true, '', $argv[1]);
update_option('permalink_structure', '/%postname%/');
delete_option('rewrite_rules');
update_option('active_plugins', ['contact/contact.php', 'greeter/greeter.php']);
update_option('bakery', [
    'logo' => "$old/wp-content/uploads/logo.txt",
    'inner' => serialize(['größe' => "$old/größe"]),
    'json' => json_encode(['link' => "$old/bread/"]),
    'folder' => '/home/bakery/public_html/wp-content/uploads',
    'other' => "$old.org/",
]);
wp_insert_post([
    'post_title' => 'Bread', 'post_name' => 'bread', 'post_status' => 'publish', 'post_author' => 1,
    'post_content' => "Fresh <a href=\"$old/wp-content/uploads/logo.txt\">every day</a>",
]);
$wpdb->query('CREATE TABLE bk7_tickets (grp int, id int AUTO_INCREMENT, PRIMARY KEY (grp, id)) ENGINE=MyISAM');
$wpdb->query('INSERT INTO bk7_tickets (grp) VALUES (1), (1), (2)');
$wpdb->query('CREATE TABLE bk7_visits (page text) ENGINE=MyISAM CHARSET=latin1');
$wpdb->query("INSERT INTO bk7_visits VALUES ('$old/brötchen'), ('$old/brötchen')");
