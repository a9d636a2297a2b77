<?php
$CONF['database_port'] = getenv('DB_PORT');
$CONF['encrypt'] = 'php_crypt:BLOWFISH';
// A domain may be entered before the DNS knows it.
$CONF['emailcheck_resolve_domain'] = 'NO';
