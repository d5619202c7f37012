"""WordPress with MariaDB behind nginx. A record is a post and an uploaded file."""

from urllib.parse import urlencode

from e2e.harness.checks import expect, expect_equal
from e2e.stacks.checks import request
from e2e.stacks.stack import Edit, Scaling, Service, Stack

PORT = 18080
POSTS = "/index.php?rest_route=/wp/v2/posts&per_page=100&_fields=slug"
SAMPLE_POST = "hello-world"
INSTALLATION = {
    "weblog_title": "Drill",
    "user_name": "admin",
    "admin_password": "drill",
    "admin_password2": "drill",
    "admin_email": "admin@drill.test",
}
PUBLISH = """
    require 'wp-load.php';
    $post = wp_insert_post(['post_title' => $argv[1], 'post_status' => 'publish']);
    $upload = wp_upload_bits("$argv[1].txt", null, "$argv[1]\\n");
    exit($post && !$upload['error'] ? 0 : 1);
"""
READ_UPLOADS = "find wp-content -path '*/uploads/*.txt' -exec cat {} +"


class WordPress(Stack):
    edit = Edit("nginx/default.conf", ("web",), old="first-edition", new="second-edition")
    scaling = Scaling("wordpress", (2,))
    crashed = ("db", "wordpress")
    drained = ("web", "db")
    relies_on_image_volume = True

    def services(self) -> dict[str, Service]:
        return {"db": Service(), "wordpress": Service(), "web": Service(has_data=False, is_updated=False)}

    def set_up(self) -> None:
        # Uploads belong to the posts of an earlier installation.
        self.project.execute(self.project.first("wordpress"), "rm", "-rf", "wp-content/uploads")
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        address = self.project.addresses(PORT)[0]
        page = request(address, "/wp-admin/install.php?step=2", "POST", urlencode(INSTALLATION), form).text
        expect("<h1>Success!</h1>" in page, f"WordPress was not installed: {page[-1000:]}")

    def check(self) -> None:
        query = "SELECT COUNT(*) FROM wordpress.initialised"
        rows = self.project.execute(self.project.first("db"), "mariadb", "--skip-column-names", "--execute", query)
        expect_equal("the rows from the initial script", rows.strip(), "1")

    def settings(self) -> set[str]:
        return {request(address, "/edition").text for address in self.project.addresses(PORT)}

    def write(self, record: str) -> None:
        self.project.execute(self.project.containers("wordpress")[-1], "php", "-r", PUBLISH, record)

    def read(self) -> dict[str, list[str]]:
        places = {}
        for address in self.project.addresses(PORT):
            slugs = [post["slug"] for post in request(address, POSTS).json()]
            places[f"the posts at {address}"] = [slug for slug in slugs if slug != SAMPLE_POST]
        for container in self.project.containers("wordpress"):
            places[f"the uploads of {container}"] = self.project.execute(container, "sh", "-c", READ_UPLOADS).split()
        return places
