<?php
// The texts of all comments. A post's own page would take too long to render thousands.
require __DIR__ . '/wp-load.php';
echo implode("\n", $wpdb->get_col("SELECT comment_content FROM $wpdb->comments"));
