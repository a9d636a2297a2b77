"""The three applications: their cluster file, and the requests that visitors send to each."""

from dataclasses import dataclass

from benchmarks.ordinary import Store

VIP = "10.78.14.100"
HOSTS = {"a": "10.78.14.11", "b": "10.78.14.12", "c": "10.78.14.13"}
POSTGRES, GALERA = Store("database", "postgres", "leader", ()), Store("maria", "maria", "writer", ())
# How long each application's slow page takes.
SLOW_PAGE_S = 8


@dataclass(frozen=True, slots=True)
class Site:
    """An application at NAME.example.org. In a path, {} stands for a number.

    - ``workers``: how many requests one instance can have begun.
    - ``places``: the limit for one instance that somebody chooses who knows the application.
    - ``rare_page``: as costly as the others, with a URL of its own for each number.
    - ``order_form``: the body of an order, before its text. The page ``orders`` shows the texts of all.
    """

    name: str
    port: int
    store: Store
    workers: int
    places: int
    is_limited_by_processor: bool = False
    pages: tuple[str, ...] = tuple(f"/product/{number}" for number in range(25))
    rare_page: str = "/product/{}"
    slow_page: str = "/report"
    asset: str = "/assets/{}.css"
    upload: str = "/upload"
    login: str = "/login"
    session_cookie: str = "session"
    order: str = "/order"
    order_form: str = ""
    orders: str = "/orders"

    @property
    def domain(self) -> str:
        """The name that visitors ask for."""
        return f"{self.name}.example.org"


WORDPRESS = Site(
    "wordpress",
    8110,
    GALERA,
    # What Holdfast gives a server with 2 GB. A lab machine sees all memory of the computer.
    workers=8,
    places=2,
    is_limited_by_processor=True,
    # Not the post that buyers comment on, which gets slower with each comment.
    pages=("/", "/?page_id=2"),
    rare_page="/?page_id=2&filter={}",
    slow_page="/report.php",
    asset="/wp-includes/css/buttons.css?ver={}",
    upload="/wp-admin/admin-post.php",
    login="/wp-login.php",
    session_cookie="wordpress_logged_in",
    order="/wp-comments-post.php",
    order_form="comment_post_ID=1&comment=",
    orders="/orders.php",
)
DJANGO = Site("django", 8120, POSTGRES, workers=3, places=3)
NODE = Site("node", 8130, POSTGRES, workers=4, places=4)
SITES = {site.name: site for site in (WORDPRESS, DJANGO, NODE)}
# The ports are fixed so that all contenders find the same instances.
SPEC = f"""\
name: overload
hosts: {{a: {HOSTS["a"]}, b: {HOSTS["b"]}, c: {HOSTS["c"]}}}
layers:
  edge: {{vip: {VIP}}}
  database: {{}}
  maria: {{kind: database, engine: galera}}
  backup: false
  wordpress: {{kind: app, domains: [{WORDPRESS.domain}], port: {WORDPRESS.port}, source: wordpress, php: .,
    database: maria, secrets: [ADMIN_PASSWORD, SITE_SECRET], before_release: php install.php,
    environment: {{SITE_URL: "https://{WORDPRESS.domain}", ADMIN_EMAIL: me@example.org,
      PHP_CHILDREN: {WORDPRESS.workers}}},
    build_packages: [wordpress, wordpress-l10n, wordpress-theme-twentytwentyfive],
    build: ["cp --recursive --dereference --update=none /usr/share/wordpress/. ."]}}
  django: {{kind: app, domains: [{DJANGO.domain}], port: {DJANGO.port}, source: django, database: database,
    command: gunicorn -w {DJANGO.workers} shop, before_release: python3 shop.py, secrets: [SECRET_KEY],
    packages: [gunicorn, python3-django, python3-psycopg]}}
  node: {{kind: app, domains: [{NODE.domain}], port: {NODE.port}, source: node, database: database,
    command: node shop.js, before_release: node shop.js migrate, packages: [node-pg], stop_within: 15s}}
"""
