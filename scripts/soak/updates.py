"""Simulate updates in an up-to-date lab: Debian's packages are repacked and served as a security archive."""

# Arguments: the package, a suffix for its version, and commands that modify its contents.
PUBLISH_UPDATE_SCRIPT = r"""
mkdir -p /srv/updates /srv/originals && cd /srv/originals
ls "$1"_*.deb || (apt-get update -q && apt-get download "$1")
rm -rf tree && dpkg-deb --raw-extract "$1"_*.deb tree
(cd tree && sed -i "s/^Version: .*/&$2/" DEBIAN/control && sh -ec "$3")
dpkg-deb -Znone --build tree "/srv/updates/$1.deb"
cd /srv/updates
for deb in *.deb; do
    dpkg-deb --field "$deb"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$deb" "$(stat -c %s "$deb")" "$(sha256sum "$deb")"
done > Packages
printf 'Origin: Debian\nLabel: Debian-Security\nSuite: stable-security\nDate: %s\n' "$(date -Ru)" > Release
printf 'SHA256:\n %.64s %s Packages\n' "$(sha256sum Packages)" "$(stat -c %s Packages)" >> Release
echo 'deb [trusted=yes] copy:/srv/updates ./' > /etc/apt/sources.list.d/lab.list
"""
