<?php
// Its own command takes the password as an argument, which everybody on the server could read.
define('POSTFIXADMIN_CLI', 1);
require '/usr/share/postfixadmin/common.php';

if (!db_query_one('SELECT 1 FROM admin')) {
    // As its setup.php does: the domain of those who manage all.
    db_execute("INSERT INTO domain (domain) VALUES ('ALL') ON CONFLICT DO NOTHING");
    $admin = new AdminHandler(1, 'setup.php');
    $password = getenv('ADMIN_PASSWORD');
    // Its rules for passwords are for those that people choose.
    Config::write('password_validation', []);
    $values = ['password' => $password, 'password2' => $password, 'superadmin' => 1, 'active' => 1];
    if (!$admin->init('admin@example.org') || !$admin->set($values) || !$admin->save()) {
        throw new RuntimeException(implode(' ', $admin->errormsg));
    }
}
