<?php
// Stores an upload as most sites do.
if (isset($_FILES['file'])) {
    $target = __DIR__ . '/uploads/' . basename($_FILES['file']['name']);
    http_response_code(move_uploaded_file($_FILES['file']['tmp_name'], $target) ? 201 : 500);
}
