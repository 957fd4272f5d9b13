"""Migrates, uses the ORM and the admin, and prints the results."""

import os
import re

import django
from django.conf import settings

CONTRIB = ["admin", "auth", "contenttypes", "sessions", "messages", "postgres"]
PROCESSORS = ["auth.context_processors.auth", "messages.context_processors.messages"]
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in CONTRIB] + ["shop"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {"context_processors": [f"django.contrib.{name}" for name in PROCESSORS]},
        }
    ],
)
django.setup()

from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import IntegrityError, transaction
from django.db.models import Avg, Count, Exists, F, Max, OuterRef, Q, Subquery, Sum, Window
from django.db.models.functions import Rank
from django.test import Client
from django.urls import path
from shop.models import Article, Country, Sale

admin.site.register(
    Article,
    list_display=["title", "author", "country", "price"],
    list_filter=["country", "author"],
    search_fields=["title", "author__username"],
    list_per_page=10,
)
urlpatterns = [path("admin/", admin.site.urls)]


def write():
    users = [User.objects.create_user(name) for name in ["ada", "bob", "eve"]]
    countries = Country.objects.bulk_create(Country(name=name) for name in ["Chile", "Ghana"])
    first = Article.objects.create(title="first", author=users[0], price="9.99", tags=["a", "b"])
    first.details = {"pages": 3}
    first.save()
    plain = (Article(title=f"t{n}", author=users[n % 3], country=countries[n % 2], price=n % 7) for n in range(30))
    articles = Article.objects.bulk_create(plain)
    print(first.pk, [(article.pk, article.title) for article in articles])
    # Without an array column, Django writes the rows as arrays for unnest().
    sales = (Sale(tenant=n % 5, number=n, article=articles[n % 11], quantity=n % 4) for n in range(40))
    Sale.objects.bulk_create(sales)
    again = [Sale(tenant=n % 5, number=n, article=first, quantity=9) for n in range(38, 43)]
    Sale.objects.bulk_create(again, update_conflicts=True, update_fields=["quantity"], unique_fields=["tenant", "number"])
    sale = Sale.objects.get(pk=(2, 7))
    sale.quantity = F("quantity") + 1
    sale.save()
    for article in articles[:8]:
        article.price += 100
    print(Article.objects.bulk_update(articles[:8], ["price"]))
    print(Article.objects.filter(author__username="bob").update(price=F("price") * 2))
    print(Sale.objects.filter(tenant=3).update(tenant=F("tenant"), quantity=F("quantity") + 1))
    print(Article.objects.update_or_create(title="t9", defaults={"tags": ["new"]}))
    print(Article.objects.get_or_create(title="other", defaults={"author": users[1], "price": 2}))
    try:
        with transaction.atomic():
            Article.objects.select_for_update().filter(price__lt=3).update(title="lost")
            Sale.objects.create(tenant=2, number=7, article=first, quantity=1)
    except IntegrityError:
        print(Article.objects.filter(title="lost").count())
    print(sorted(users[2].delete()[1].items()))


def read():
    articles, sales = Article.objects.order_by("pk"), Sale.objects.order_by("pk")
    own_sales = Sale.objects.filter(article=OuterRef("pk"))
    for query in [
        articles.values(),
        articles.order_by("-price", "pk")[3:8],
        [(it.title, it.author.username, it.country) for it in articles.select_related("author", "country")],
        [(it.pk, sorted(sale.pk for sale in it.sale_set.all())) for it in articles.prefetch_related("sale_set")],
        [(it.title, it.sold) for it in articles.annotate(sold=Sum("sale__quantity")).filter(sold__gt=2)],
        User.objects.annotate(n=Count("article"), top=Max("article__price")).order_by("pk").values_list("n", "top"),
        articles.filter(Exists(own_sales)).exclude(sale__quantity=0),
        articles.annotate(last=Subquery(own_sales.order_by("-number").values("number")[:1])).values_list("last"),
        articles.annotate(rank=Window(Rank(), partition_by="author", order_by="price")).values_list("rank"),
        articles.filter(Q(tags__contains=["a"]) | Q(details__pages=3) | Q(country__name="Ghana")),
        Article.objects.filter(price=0).union(Article.objects.filter(title__startswith="early")).order_by("id"),
        articles.order_by("price", "pk").distinct("price"),
        sales.filter(pk__in=[(1, 1), (2, 7), (4, 9)]).values_list(),
        sales.filter(tenant=1, article__author__username="ada").values_list("number", "article__title"),
        sales.values("tenant").annotate(n=Count("article", distinct=True)).order_by("tenant"),
        Article.objects.aggregate(Avg("price"), Count("author", distinct=True)).items(),
    ]:
        print(list(query))
    # Server-side cursors: WITH HOLD outside of a transaction, without it inside.
    print([it.title for it in articles.iterator(chunk_size=7)])
    with transaction.atomic():
        print(sorted(it.pk for it in Sale.objects.iterator(chunk_size=4)))
        for sale in sales.filter(tenant=1).iterator(chunk_size=2):
            print(sale.article.title)


def administer():
    User.objects.create_superuser("root", password="root")
    client, articles = Client(), "/admin/shop/article/"

    def show(response):
        page = response.content.decode()
        print(response.status_code, response.get("Location"), re.findall(r'<t[dh] class="field-.*?</t[dh]>', page))

    show(client.post("/admin/login/", {"username": "root", "password": "root", "next": "/admin/"}))
    form = {"title": "by hand", "author": 2, "country": 1, "price": "3.5", "tags": "x,y", "details": "{}"}
    show(client.post(f"{articles}add/", form))
    new = Article.objects.get(title="by hand").pk
    show(client.post(f"{articles}{new}/change/", form | {"price": "4"}))
    for query in ["", "?p=2&o=-4.1", "?q=ada", "?country__id__exact=1&_facets=True", f"{new}/history/"]:
        show(client.get(articles + query))
    show(client.post(articles, {"action": "delete_selected", "_selected_action": [new, 1, 2, 8], "post": "yes"}))
    show(client.get(articles))


call_command("migrate", verbosity=0)
write()
read()
administer()
call_command("flush", interactive=False, verbosity=0)
print(Article.objects.create(title="again", author_id=1, price=1).pk)
call_command("migrate", "shop", "0001", verbosity=0)
print("done")
