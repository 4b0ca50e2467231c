"""A GAN for digits, judged by a Fréchet distance of pixels. The learning rates of its two optimizers stay flat."""

import torch
from harness import Create, compare, digits
from torch import nn
from torch.nn.functional import softplus

EPOCHS, BATCH, LATENT = 22, 32, 16


def frechet_distance(one: torch.Tensor, other: torch.Tensor) -> float:
    """Between normal distributions with the means and covariances of these rows."""
    first, second = one.double().T.cov(), other.double().T.cov()
    root = torch.linalg.eigvals(first @ second).real.clamp(min=0).sqrt().sum()
    return float((one.mean(0) - other.mean(0)).square().sum() + first.trace() + second.trace() - 2 * root)


def train(create: Create) -> float:
    real = 2 * digits()[0].flatten(1)[:1792] - 1
    generator = nn.Sequential(nn.Linear(LATENT, 64), nn.BatchNorm1d(64), nn.ReLU(), nn.Linear(64, 64), nn.Tanh())
    critic = nn.Sequential(nn.Linear(64, 64), nn.LeakyReLU(0.2), nn.Linear(64, 1))
    both = nn.ModuleList([generator, critic])
    optimizers = [torch.optim.Adam(one.parameters(), 2e-4, betas=(0.5, 0.999)) for one in both]
    with create(both, optimizers, dataset_size=len(real), batch_size=BATCH, epochs=EPOCHS) as peer:
        for batch in peer.batches(real):
            fake = generator(torch.randn(BATCH, LATENT))
            optimizers[1].zero_grad()
            (softplus(-critic(batch)) + softplus(critic(fake.detach()))).mean().backward()
            optimizers[1].step()
            loss = softplus(-critic(fake)).mean()
            optimizers[0].zero_grad()
            loss.backward()
            optimizers[0].step()
            peer.step(loss)
    latents = torch.randn(4096, LATENT, generator=torch.Generator().manual_seed(0))
    return frechet_distance(generator.eval()(latents).detach(), real)


compare(train)
