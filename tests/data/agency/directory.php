<?php
// Sends all questions for WordPress's directory of plugins to the test's web server, whose address replaces SERVER.
add_filter('pre_http_request', function ($answer, $_, $url) {
    return str_starts_with($url, 'http://SERVER/') ? $answer : wp_remote_get('http://SERVER/update-check/', ['timeout' => 120]);
}, 10, 3);
add_filter('http_request_host_is_external', '__return_true');
// As a shop's plugin might, on any request.
foreach (['init', 'shutdown'] as $hook) {
    add_action($hook, fn () => @file_get_contents("http://SERVER/charge/$hook"));
}
