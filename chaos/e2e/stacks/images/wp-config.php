<?php
// Reads the variable WORDPRESS_<name>, or the file that WORDPRESS_<name>_FILE names.
function setting(string $name): string {
    $file = getenv("WORDPRESS_{$name}_FILE");
    return $file ? trim(file_get_contents($file)) : getenv("WORDPRESS_$name");
}

foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
    define($name, setting($name));
}
$table_prefix = 'wp_';

// The site calls nobody: no cron, no update checks, no requests to itself and no mail.
define('DISABLE_WP_CRON', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
$wp_filter['pre_http_request'][10][] = ['function' => fn() => new WP_Error('offline'), 'accepted_args' => 0];
$wp_filter['pre_wp_mail'][10][] = ['function' => fn() => false, 'accepted_args' => 0];

defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
