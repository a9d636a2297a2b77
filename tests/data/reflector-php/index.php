<?php
// The same as reflector.py.
function short_md5($text) { return substr(md5($text), 0, 8); }

$recipe = json_decode(base64_decode(strtr($_GET['r'] ?? 'e30=', '-_', '+/')), true);
$saw = ['method' => $_SERVER['REQUEST_METHOD'], 'target' => short_md5($_SERVER['REQUEST_URI'])];
$saw['body'] = md5(file_get_contents('php://input'));
foreach (getallheaders() as $name => $value) {
    $saw['headers'][strtolower($name)] = short_md5($value);
}
$status = $recipe['status'] ?? 200;
$headers = $recipe['headers'] ?? [['Content-Type', 'text/plain']];
$etag = array_column($headers, 1, 0)['ETag'] ?? null;
if ($etag && ($_SERVER['HTTP_IF_MATCH'] ?? $etag) !== $etag) {
    $status = 412;
} elseif ($etag && ($_SERVER['HTTP_IF_NONE_MATCH'] ?? '') === $etag) {
    $status = 304;
}
foreach ($headers as [$name, $value]) {
    header("$name: $value", false);
}
header('X-Saw: ' . base64_encode(json_encode($saw)));
http_response_code($status);
while (ob_get_level()) {
    ob_end_flush();
}
foreach (in_array($status, [204, 304]) ? [] : $recipe['pieces'] ?? [0] as $pause_s) {
    usleep((int) ($pause_s * 1e6));
    echo str_repeat('0123456789', $recipe['tens'] ?? 1);
    flush();
}
