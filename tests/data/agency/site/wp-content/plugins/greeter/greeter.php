<?php
/*
 * Plugin Name: Greeter
 * Version: 1
 */
add_action('wp_head', fn () => print('<meta name="greeter" content="version 1">'));
