<?php
// Imitates WordPress's directory of plugins: it has version 3 of the greeter, in the archive beside this file.
add_filter('pre_http_request', function ($answer, $_, $url) {
    $greeter = ['slug' => 'greeter', 'new_version' => '3', 'package' => __DIR__ . '/new.zip'];
    $news = ['plugins' => ['greeter/greeter.php' => $greeter], 'themes' => [], 'translations' => [], 'no_update' => []];
    return str_contains($url, '/update-check/') ? ['response' => ['code' => 200], 'body' => json_encode($news)] : $answer;
}, 10, 3);
