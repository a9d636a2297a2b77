<?php
set_time_limit(0);
switch ($_GET['do'] ?? '') {
    case 'count':
        echo count($_POST['item'] ?? []) + count($_FILES['file']['name'] ?? []);
        break;
    case 'session':
        session_start();
        $visits = $_SESSION['visits'] ?? 0;
        sleep((int) ($_GET['sleep'] ?? 0));
        if (isset($_GET['die'])) {
            exec('kill -KILL ' . getmypid());
        }
        echo $_SESSION['visits'] = $visits + 1;
        session_write_close();
        break;
    case 'later':
        fastcgi_finish_request();
        for ($end = time() + 8; time() < $end;) {
            sleep(1);
        }
        touch(getenv('STATE_DIRECTORY') . '/later');
        break;
    case 'export':
        for ($row = 1; $row <= 400; $row++) {
            echo $_SERVER['SERVER_ADDR'], ',', str_repeat('x', 5000), "\n";
            flush();
            sleep(1);
        }
        break;
    case 'environment':
        echo json_encode([exec('which ls'), getenv('PATH'), escapeshellarg('é')], JSON_UNESCAPED_UNICODE);
        break;
    default:
        echo 'ok';
}
