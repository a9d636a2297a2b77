# For Zensical. `make site` copies this file into build/, beside the pages that scripts/site_sources.py collects.
site_name: Holdfast
site_description: High availability for ordinary Debian servers, without Kubernetes
docs_dir: pages
site_dir: site

strict: true
validation: {invalid_links: true, invalid_link_anchors: true}

# People read this during an outage, so it works from a folder and loads nothing from the internet.
theme:
  font: false
  icon: {logo: material/anchor}
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: indigo}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo}
extra_css: [site.css]
plugins:
  - search: {separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)'}
  - offline
extra:
  # scripts/site_sources.py writes this file. Without one of this name, the plugin `offline` loads one from a CDN.
  polyfills: [iframe-worker.js]

markdown_extensions:
  - sane_lists
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The anchors that GitHub makes.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

nav:
  - Start:
      - Home: index.md
      - Promises and limits: limits.md
      - Known issues: known-issues.md
      - Alternatives: alternatives.md
      - If you came for…: if-you-came-for.md
      - Install: how-to/install.md
      - Tutorial: tutorial.md
      - From your folder to a live site: how-to/from-folder.md
      - Move from Heroku: how-to/heroku.md
      - Plan your servers: how-to/plan.md
      - Example plans: examples/plans/README.md
  - Set up:
      - Servers:
          - Your own servers: how-to/real-servers.md
          - Start with one server: how-to/one-server.md
          - Continue from one surviving server: how-to/survivor.md
          - SSH from outside: how-to/outside.md
          - Preflight: how-to/preflight.md
          - WireGuard: how-to/wireguard.md
      - Providers:
          - Hetzner Cloud: how-to/hetzner-cloud.md
          - DigitalOcean: how-to/digitalocean.md
          - Proxmox: how-to/proxmox.md
          - Any three servers: how-to/any-three-servers.md
          - Floating IPs and DNS: how-to/announce.md
          - Rehearse in the lab: how-to/provider-lab.md
      - Applications:
          - Your own application: how-to/another-app.md
          - Releases and rollbacks: how-to/releases.md
          - One host at a time: how-to/single.md
          - PHP and WordPress: how-to/php.md
          - Static sites: how-to/static.md
          - Container images: how-to/containers.md
          - Debian packages: how-to/packages.md
          - From a Compose file: how-to/compose.md
          - Several applications: how-to/several-apps.md
          - Rename, or move data: how-to/move-data.md
          - Move a site in or out: how-to/move-in.md
          - Move a running site in: how-to/move-live.md
          - Import a PostgreSQL database: how-to/move-in-postgres.md
          - Certificates: how-to/certificates.md
          - Redirects, passwords and headers: how-to/edge-rules.md
          - Mail: how-to/mail.md
          - PostgreSQL: how-to/postgresql.md
          - Pooling: how-to/pooling.md
          - MariaDB: how-to/mariadb.md
          - Caches: how-to/caches.md
          - PostgreSQL extensions: how-to/extensions.md
          - The sample shop: examples/shop/README.md
      - Go live: how-to/go-live.md
  - Operate:
      - Protect your data:
          - Backups: how-to/backups.md
          - Restore: how-to/restore.md
          - A second site: how-to/second-site.md
      - Monitor:
          - Set up alerts: how-to/alerts.md
          - Console: how-to/console.md
          - Logs: how-to/logs.md
      - Change:
          - Settings: how-to/settings.md
          - Update Holdfast: how-to/upgrade.md
          - Hosts: how-to/hosts.md
          - Bad releases: how-to/safe-releases.md
          - Staging: how-to/staging.md
          - CI pipeline: how-to/pipeline.md
          - Major upgrades: how-to/major-upgrades.md
      - Secure:
          - Patch: how-to/patch.md
          - Audit: how-to/audit.md
          - People and secrets: how-to/people.md
      - Test:
          - Drills: how-to/drills.md
          - Load tests: how-to/load-tests.md
  - Troubleshooting:
      - By symptom: troubleshooting.md
      - reference/alerts.md
      - reference/warnings.md
  - How it works:
      - Failover: explanation/failover.md
      - Early failover: explanation/early-failover.md
      - Durability: explanation/durability.md
      - Which database: explanation/which-database.md
      - Load balancing: explanation/edge-balancing.md
      - Overload: explanation/overload.md
      - Shared files: explanation/shared-files.md
      - Full and failing disks: explanation/disks.md
      - How engines are sized: explanation/sizing.md
      - Security: explanation/security.md
      - The drill checker: explanation/checker.md
      - Measurements: measured.md
  - Reference:
      - reference/cluster-yaml.md
      - reference/cli.md
      - reference/check.md
      - reference/http.md
      - reference/private-files.md
      - reference/answers.md
      - reference/databases.md
      - reference/faults.md
      - reference/hardware.md
      - glossary.md
      - All components: reference/components.md
      - Components:
          - announcer: engines/edge/announcer/README.md
          - app: engines/app/README.md
          - base: engines/system/base/README.md
          - dashboard: engines/metrics/dashboard/README.md
          - dehydrated: engines/edge/dehydrated/README.md
          - etcd: engines/database/etcd/README.md
          - exim: engines/mail/exim/README.md
          - firewall: engines/system/firewall/README.md
          - galera: engines/database/mariadb/README.md
          - gluster: engines/files/gluster/README.md
          - haproxy: engines/edge/haproxy/README.md
          - hardware: engines/system/hardware/README.md
          - importer: features/live_import/engine/README.md
          - keepalived: engines/edge/keepalived/README.md
          - memcached: engines/cache/memcached/README.md
          - nginx: engines/edge/nginx/README.md
          - patcher: features/patch/engine/README.md
          - pgbackrest: engines/backup/pgbackrest/README.md
          - pki: engines/system/pki/README.md
          - postgres: engines/database/postgres/README.md
          - pgbouncer: engines/database/pgbouncer/README.md
          - prometheus: engines/metrics/prometheus/README.md
          - restic: engines/backup/restic/README.md
          - rsync: engines/files/rsync/README.md
          - sitekeeper: features/sites/engine/README.md
          - staging: features/staging/engine/README.md
          - syslogng: engines/logs/syslogng/README.md
          - tlsproxy: engines/edge/tlsproxy/README.md
          - valkey: engines/cache/valkey/README.md
          - victorialogs: engines/logs/victorialogs/README.md
          - watcher: engines/database/watcher/README.md
          - wireguard: engines/system/wireguard/README.md
  - Project:
      - CHANGELOG.md
      - compatibility.md
      - SECURITY.md
      - ARCHITECTURE.md
      - Parts of the code:
          - engines/README.md
          - core/README.md
          - host/README.md
          - testing/lab/README.md
          - testing/drills/README.md
      - CONTRIBUTING.md
      - STYLE.md

# The home page shows what the README shows, and CONTRIBUTING.md links to the rest.
not_in_nav: |
  overview.md
  scripts/soak/README.md
