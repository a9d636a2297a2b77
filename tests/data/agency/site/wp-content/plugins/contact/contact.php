<?php
/*
 * Plugin Name: Contact
 * Version: 1
 */
add_action('init', function () {
    if (isset($_POST['contact'])) {
        exit(wp_mail(get_option('admin_email'), 'Contact form', wp_unslash($_POST['contact'])) ? 'sent' : 'not sent');
    }
});
// PHPMailer refuses WordPress's own sender where the site has no name.
add_filter('wp_mail_from', fn () => 'wordpress@bakery.example');
