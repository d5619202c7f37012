<?php
// POST publishes a post and uploads a file, both named by the body. GET lists the numbers that have both.
require '/var/www/html/wp-load.php';

if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    $number = (int) file_get_contents('php://input');
    $post = wp_insert_post(['post_title' => "$number", 'post_content' => 'Text', 'post_status' => 'publish']);
    $upload = wp_upload_bits("record$number.txt", null, "$number");
    exit($post && !$upload['error'] ? 'stored' : 'failed');
}
$uploads = array_map('file_get_contents', glob(WP_CONTENT_DIR . '/uploads/*/*/*.txt'));
echo implode("\n", array_intersect($wpdb->get_col("SELECT post_title FROM $wpdb->posts"), $uploads));
