<?php
// A slow page beside WordPress, which has none of its own.
require __DIR__ . '/wp-load.php';
echo $wpdb->get_var('SELECT SLEEP(8)');
