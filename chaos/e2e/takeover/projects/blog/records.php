<?php
// Publishes the post that the query names, or else lists all posts. The drill copies this into the site's volume.
require 'wp-load.php';
$name = $_SERVER['QUERY_STRING'];
if ($name === '') {
    echo implode("\n", $wpdb->get_col("SELECT post_title FROM $wpdb->posts"));
} elseif ($wpdb->insert($wpdb->posts, ['post_title' => $name, 'post_status' => 'publish'])) {
    echo 'stored';
}
