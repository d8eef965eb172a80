"""Run Wagtail's migrations on the database of the first argument, in Wagtail's own environment.

After each one, this prints its name and waits for a line.
"""

import secrets
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.core.management.commands import migrate
from psycopg.conninfo import conninfo_to_dict

DJANGO = "admin auth contenttypes sessions messages staticfiles postgres"
WAGTAIL = (
    "admin documents embeds images search sites snippets users"
    " contrib.forms contrib.redirects contrib.search_promotions contrib.simple_translation"
)


class OneByOne(migrate.Command):
    def migration_progress_callback(self, action, migration=None, fake=False):
        if action == "apply_success":
            print(migration, flush=True)
            input()


if __name__ == "__main__":
    options = conninfo_to_dict(sys.argv[1])
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname")}
    settings.configure(
        DATABASES={"default": database | {"OPTIONS": options}},
        INSTALLED_APPS=[
            *(f"wagtail.{name}" for name in WAGTAIL.split()),
            "wagtail",
            "taggit",
            *(f"django.contrib.{name}" for name in DJANGO.split()),
        ],
        SECRET_KEY=secrets.token_hex(),
        STATIC_URL="/static/",
        USE_TZ=True,
    )
    django.setup()
    call_command(OneByOne(), verbosity=0, skip_checks=True)
