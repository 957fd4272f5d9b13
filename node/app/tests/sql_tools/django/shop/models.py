from django.contrib.auth.models import User
from django.contrib.postgres.fields import ArrayField
from django.db import models


class Country(models.Model):
    """A reference table."""

    name = models.CharField(max_length=40, unique=True)

    def __str__(self):
        return self.name


class Article(models.Model):
    """Sharded by its generated ID. Shards cannot check a foreign key to an unsharded table."""

    title = models.CharField(max_length=80, db_index=True)
    author = models.ForeignKey(User, models.CASCADE, db_constraint=False)
    country = models.ForeignKey(Country, models.PROTECT, null=True, blank=True)
    price = models.DecimalField(max_digits=8, decimal_places=2)
    tags = ArrayField(models.TextField(), default=list, blank=True)
    details = models.JSONField(default=dict, blank=True)

    def __str__(self):
        return self.title


class Sale(models.Model):
    """Sharded by a part of its primary key."""

    pk = models.CompositePrimaryKey("tenant", "number")
    tenant = models.IntegerField()
    number = models.IntegerField()
    article = models.ForeignKey(Article, models.CASCADE, db_constraint=False)
    quantity = models.IntegerField()
