"""Decide whether a `.htaccess` file treats all visitors equally. Uses the standard library only.

The edge may share an asset only below such files. A rule may depend on the URL, which is the key of the edge's cache.
Whatever is not known to be harmless counts as depending on the visitor.
"""

import re

from holdfast.engines.app.htaccess import parse_directives

_IMPARTIAL_DIRECTIVE = re.compile(
    r"""(?ix)
    </?(IfModule|Files|FilesMatch)[\s>].*
    | (Require\s+all\s+(granted|denied) | (Allow|Deny)\s+from\s+all)
    | (
        Order | Satisfy | Options | DirectoryIndex | DirectorySlash | FallbackResource | ErrorDocument | IndexIgnore
        | Add(Charset|DefaultCharset|Encoding|Handler|OutputFilterByType|Type) | Remove(Handler|Type) | FileETag
        | Expires(Active|ByType|Default) | ServerSignature | CGIPassAuth | php_flag | php_value
        | Redirect(Match|Permanent|Temp)? | Rewrite(Base|Engine|Options)
        # These only set variables. No directive that is accepted here reads them.
        | SetEnv | SetEnvIf(NoCase)? | BrowserMatch(NoCase)?
    )\s.*
    # A header without a condition or a variable, and not one that instructs the edge.
    | Header\s(?!.*(env=|expr=|%|X-Accel-)).*
    """
)
# The variables that depend on nothing but the URL.
_URL_VARIABLE = re.compile(
    r"%\{(DOCUMENT_ROOT|HTTPS|HTTP_HOST|HTTP:X-Forwarded-Proto|QUERY_STRING|REQUEST_(FILENAME|METHOD|SCHEME|URI)"
    r"|SCRIPT_FILENAME|SERVER_(NAME|PORT)|THE_REQUEST)\}"
)
# Matches the other inputs of a rewrite: variables, expressions, and subrequests, to which other folders' rules apply.
_OTHER_INPUT = re.compile(r"""[%$]\{|(?i:^RewriteCond\s+["']?expr\b)|[\s"'!]-[FU]\b""")
# Matches a rule that only sets a variable, such as the one by which WordPress passes on the Authorization header.
_SETS_VARIABLE = re.compile(r"""(?i)RewriteRule\s+[^\s"'\\]+\s+-\s+\[E=[^\s,\]]+\]""")
# Matches a section that applies to no asset, such as the one that protects wp-login.php.
_SCRIPT_SECTION = re.compile(r'(?i)<Files\s+"?[\w*.-]*\.php"?\s*>')


def is_impartial(text: str) -> bool:
    """Return whether a `.htaccess` file is known to give all visitors the same answer for an asset."""
    # Whether a condition that depends on the visitor waits for its rule.
    has_condition = False
    for line in parse_directives(text):
        if any(map(_SCRIPT_SECTION.fullmatch, line.sections)):
            continue
        name = line.text.split()[0].lower()
        reads_visitor = bool(_OTHER_INPUT.search(_URL_VARIABLE.sub("", line.text)))
        if name == "rewritecond":
            has_condition |= reads_visitor
        elif _SETS_VARIABLE.fullmatch(line.text):
            has_condition = False
        elif has_condition:
            return False
        elif name == "rewriterule":
            if reads_visitor:
                return False
        elif not _IMPARTIAL_DIRECTIVE.fullmatch(line.text):
            return False
    return not has_condition
