# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# shellcheck disable=SC2034  # dehydrated sources this file.
CA=letsencrypt
CONTACT_EMAIL=ops@@=@@example.org
BASEDIR=/var/lib/dehydrated
WELLKNOWN=/var/lib/dehydrated/challenges
AUTO_CLEANUP=yes
