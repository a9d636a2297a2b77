# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# shellcheck disable=SC2034  # dehydrated sources this file.
CA=letsencrypt
CONTACT_EMAIL=ops@@=@@example.org
BASEDIR=/var/lib/dehydrated
WELLKNOWN=/var/lib/dehydrated/challenges
DOMAINS_TXT=/var/lib/dehydrated/names
AUTO_CLEANUP=yes
