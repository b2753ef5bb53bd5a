"""Clients that change objects without a pause, and know what must be there."""
import itertools
import random
import time

from .api import UNANSWERED, Refused

PATH = "/api/v1/namespaces/default/configmaps"
# Objects that each writer keeps.
KEPT = 15
# Seconds until a client gives up on a change, as many of Kubernetes' own clients do, and on a look.
PATIENCE, GLANCE = 30, 2
# Seconds in which a look must succeed, whatever is broken.
OUTAGE = 60


class Kept:
    """An object that one writer alone changes. Each change gives it the next number, beginning with 1."""

    def __init__(self, name, found, certain):
        self.name = name
        self.take(found)
        # A creation that nobody answered can still come, once the object is gone. So such an object stays.
        self.stays = not certain

    def take(self, found):
        self.version, self.number = found["metadata"]["resourceVersion"], int(found["data"]["number"])
        # Changes of this version that nobody answered. Each can still come, until another one has.
        self.updated = self.deleted = False

    def may_be(self, number):
        """Whether this number can be found; None: the object is gone."""
        return number == self.number or (self.updated and number == self.number + 1) or (self.deleted and not number)


class Writer:
    """`tell` takes what is wrong. `times` are those of acknowledged changes."""

    # Seconds between two steps.
    PAUSE = 0.03

    def __init__(self, api, name, tell, times):
        self.api, self.name, self.tell, self.times = api, name, tell, times
        self.numbers = itertools.count(1)
        self.kept = {}
        self.random = random.Random(name)
        # When its last change was acknowledged.
        self.last = 0
        # Lists that were compared with what must be there.
        self.lists = 0

    def step(self):
        if len(self.kept) < KEPT:
            self.create()
        else:
            one = self.random.choice(list(self.kept.values()))
            if one.stays or self.random.random() < 0.8:
                self.update(one)
            else:
                self.delete(one)
        if self.random.random() < 0.2:
            self.list()

    def change(self, method, path, body):
        answer = self.api.ask(method, path, body, PATIENCE)
        self.last = time.monotonic()
        self.times.append(self.last)
        return answer

    def body(self, name, number, version=None):
        labels = {"writer": self.name}
        return {"metadata": {"name": name, "labels": labels, "resourceVersion": version}, "data": {"number": str(number)}}

    def create(self):
        """Tries until the object is there."""
        name, certain = f"{self.name}-{next(self.numbers)}", True
        deadline = time.monotonic() + OUTAGE
        while time.monotonic() < deadline:
            try:
                self.kept[name] = Kept(name, self.change("POST", PATH, self.body(name, 1)), certain)
                return
            except Refused as error:
                if error.code == 409:
                    if certain:
                        self.tell(f"{name} was there before it was created")
                    found = self.look(name)
                    if found:
                        self.kept[name] = Kept(name, found, False)
                        return
                certain = False
            except UNANSWERED:
                certain = False
        self.tell(f"{name} could not be created for {OUTAGE} s")

    def update(self, one):
        try:
            one.take(self.change("PUT", f"{PATH}/{one.name}", self.body(one.name, one.number + 1, one.version)))
        except (Refused, *UNANSWERED) as error:
            self.resolve(one, error, "updated")

    def delete(self, one):
        try:
            self.change("DELETE", f"{PATH}/{one.name}", {"preconditions": {"resourceVersion": one.version}})
            del self.kept[one.name]
        except (Refused, *UNANSWERED) as error:
            self.resolve(one, error, "deleted")

    def resolve(self, one, error, tried):
        """Finds out what became of a change that was not acknowledged."""
        if getattr(error, "code", None) not in (404, 409):
            setattr(one, tried, True)
        elif not (one.updated or one.deleted):
            self.tell(f"{one.name} was changed by nobody, and yet: {error}")
        self.check(one)

    def check(self, one):
        """Reads an object, and notes what is there."""
        found = self.look(one.name)
        number = found and int(found["data"]["number"])
        if not one.may_be(number):
            self.tell(f"{one.name} has number {number} after {one.number}: an acknowledged change is lost, or came twice")
        if found is None:
            del self.kept[one.name]
        elif found["metadata"]["resourceVersion"] != one.version:
            one.take(found)

    def look(self, name):
        """The object as it is; none if it is not there."""
        deadline = time.monotonic() + OUTAGE
        while True:
            try:
                return self.api.ask("GET", f"{PATH}/{name}", timeout=GLANCE)
            except Refused as error:
                if error.code == 404:
                    return None
                failed = error
            except UNANSWERED as error:
                failed = error
            if time.monotonic() > deadline:
                raise TimeoutError(f"{name} could not be read for {OUTAGE} s: {failed}")

    def list(self):
        """Compares a list, which the server may answer from its cache, with what must be there at this moment."""
        try:
            listed = self.api.ask("GET", f"{PATH}?labelSelector=writer={self.name}", timeout=GLANCE)
        except (Refused, *UNANSWERED):
            return
        numbers = {item["metadata"]["name"]: int(item["data"]["number"]) for item in listed["items"]}
        for one in self.kept.values():
            number = numbers.pop(one.name, None)
            if not one.may_be(number):
                self.tell(f"a list has {one.name} with number {number}, after it had {one.number}: it is stale")
        if numbers:
            self.tell(f"a list has objects that are deleted: {sorted(numbers)}")
        self.lists += 1

    def finish(self):
        """Compares all objects with what must be there."""
        for one in list(self.kept.values()):
            self.check(one)
